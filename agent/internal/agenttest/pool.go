package agenttest

import (
	"os"
	"testing"

	"trinas/test/need"
)

// PoolDir returns an empty directory that trinas pool add accepts on an agent from Config. It is in memory,
// because a pool needs another file system than the data directory. So an agent can have one such pool, and
// none after MoveToMemory. Call it before the agent starts, so that it is removed after the agent's stop.
func PoolDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "trinas-test-pool-")
	if err != nil {
		need.Missing(t, err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
