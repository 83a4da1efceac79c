package replica

import (
	"errors"
	"fmt"
	"io/fs"
)

// withReplaceAdvice adds the last resort to an error that keeps a node from starting. It leaves an
// error of the file system as it is, because the file may be intact.
func withReplaceAdvice(err error, node string) error {
	if errors.As(err, new(*fs.PathError)) {
		return err
	}
	return fmt.Errorf("%w; if that does not help, replace this node: run trinas node replace %s on another node, "+
		"then trinas wipe and the printed join command on this one", err, node)
}
