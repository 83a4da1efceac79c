package sim

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/internal/call"
	"trinas/replica/internal/datadir"
)

// loseLog returns a copy of the disk of the diskless node 1, without its log.
func (c *disklessCase) loseLog() *disk.Mem {
	left := c.Backup(1)
	c.must(errors.Join(left.FS().RemoveAll(replica.LogDir), left.FS().SyncDir(".")))
	return left
}

// Goal: a node that has lost only its log is rebuilt in its own data directory, also beside a witness. No
// other node's directory is taken for that.
func TestLostLog_Rebuild(t *testing.T) {
	t.Parallel()
	for _, dataNodes := range []int{2, 3} {
		synctest.Test(t, func(t *testing.T) {
			c, ctx := newDisklessCase(t, 9, dataNodes), context.Background()
			c.FailDisk(1, false)
			c.put(1, "without a log")
			foreign := c.Backup(2).FS()
			c.must(foreign.RemoveAll(replica.LogDir))
			for _, other := range []disk.FS{foreign, c.Backup(1).FS()} {
				if err := c.Node(1).PrepareNewDisk(ctx, other); err == nil || !strings.Contains(err.Error(), "belongs to node") {
					t.Fatalf("another node's directory, or one with its log: %v", err)
				}
			}
			left := c.loseLog()
			c.must(c.Node(1).PrepareNewDisk(ctx, left.FS()))
			left.Crash()
			c.nodes[0].disk = left
			c.RepairDisk(1)
			c.awaitOK(2)
			c.Crash(2)
			time.Sleep(5 * time.Second)
			c.expect(1, "without a log")
		})
	}
}

// Goal: a rebuild is not refused because the other nodes are too busy to report in time.
func TestLostLog_BusyNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDisklessCase(t, 9, 3)
		c.FailDisk(1, false)
		left := c.loseLog()
		delay := sync.OnceFunc(func() {
			c.Net.Pause(1)
			time.AfterFunc(500*time.Millisecond, func() { c.Net.Resume(1) })
		})
		c.Net.Listen(listener{call: func(from, _ uint64, request []byte) {
			if from == 1 && request[0] == call.Status {
				delay()
			}
		}})
		c.must(c.Node(1).PrepareNewDisk(context.Background(), left.FS()))
	})
}

// Goal: the replicas stay while they are a volume's newest copy, and the refusal says that they would go.
func TestLostLog_KeepsLastCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newLastCopyCase(t)
		left := c.loseLog().FS()
		err := c.Node(1).PrepareNewDisk(context.Background(), left)
		if err == nil || !strings.Contains(err.Error(), "only current copy of volume v") || !strings.Contains(err.Error(), "deletes this node's replicas") {
			t.Errorf("the rebuild: %v", err)
		}
		if files, err := left.List(datadir.VolumeDir(c.vol) + "/objects"); len(files) == 0 {
			t.Errorf("the replica is gone (%v)", err)
		}
	})
}

// Goal: a diskless node does not pass on the advice to replace it, which would stop its guests.
func TestLostLog_OneAdvice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDisklessCase(t, 9, 3)
		c.FailDisk(1, false)
		_, err := replica.Open(replica.Options{Disk: c.loseLog().FS()})
		if err == nil || !strings.Contains(err.Error(), "trinas node replace node1") {
			t.Fatalf("a start without the log: %v", err)
		}
		c.Node(1).SetDisklessCause(err)
		if cause := c.Node(1).Diskless(); !strings.HasSuffix(cause, "or move it back") {
			t.Errorf("the diskless node reports %q", cause)
		}
	})
}

// Goal: the old log is refused if its device is mounted again after the rebuild. The node would otherwise
// vote without the writes that it has acknowledged since.
func TestLostLog_OldLogReturnsTooLate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDisklessCase(t, 9, 3)
		c.FailDisk(1, false)
		old, left := c.Backup(1), c.loseLog()
		c.must(c.Node(1).PrepareNewDisk(context.Background(), left.FS()))
		c.nodes[0].disk = left
		c.RepairDisk(1)
		c.awaitOK(2)
		c.Crash(1)
		c.Start(1)
		c.put(1, "in the new log")

		mixed := c.Backup(1).FS()
		c.must(errors.Join(mixed.RemoveAll(replica.LogDir), mixed.MkdirAll(replica.LogDir), copyFolder(old.FS(), mixed, replica.LogDir)))
		n, err := replica.OpenOffline(replica.Options{Disk: mixed})
		if err == nil {
			n.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "unmount the old log device") {
			t.Errorf("a start with the old log: %v", err)
		}
	})
}
