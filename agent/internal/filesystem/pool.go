package filesystem

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"trinas/replica/disk"
)

// LookForPool returns nil if parent has a pool's subdirectory dir, and otherwise says what is wrong. It
// gives up on a disk that does not answer within limit.
func LookForPool(parent disk.FS, dir string, limit time.Duration) error {
	if !fs.ValidPath(dir) || dir == "." {
		return fmt.Errorf("%q is not the name of a pool's directory", dir)
	}
	found := make(chan error, 1) // a check that hangs in the kernel is left behind
	go func() {
		_, err := parent.List(dir)
		found <- err
	}()
	select {
	case err := <-found:
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("its disk is probably not mounted, because %s is missing (%w)", parent.Path(dir), fs.ErrNotExist)
		}
		return err
	case <-time.After(limit):
		return fmt.Errorf("%s does not answer within %s", parent.Path(dir), limit)
	}
}
