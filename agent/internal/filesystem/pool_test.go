package filesystem

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
)

// Goal: the look at a pool ends although its disk hangs.
func TestLookForPool_Hang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem, hangs := disk.NewMem(1), make(chan struct{})
		defer close(hangs)
		err := LookForPool(hangingFS{mem.FS(), hangs}, "pool", time.Minute)
		if err == nil || !strings.Contains(err.Error(), "does not answer within 1m") {
			t.Errorf("the error is %v", err)
		}
	})
}

type hangingFS struct {
	disk.FS
	until chan struct{}
}

func (h hangingFS) List(dir string) ([]string, error) {
	<-h.until
	return h.FS.List(dir)
}
