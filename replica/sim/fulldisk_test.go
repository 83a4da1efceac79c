package sim

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/test/need"
)

// Sizes of these tests, which fill real bytes into small disks.
const (
	smallDisk    = 24 * mib
	smallReserve = 4 * mib
	pieceBytes   = 128 << 10
)

// smallCluster is three nodes with small disks, and a volume with a file that must stay readable whatever happens.
type smallCluster struct {
	*Cluster
	vol      volume.ID
	kept     volume.Attr
	content  byte // of kept
	failures atomic.Int64
}

// failureCounter is a log that counts the replicas that leave service.
type failureCounter struct {
	slog.Handler
	n *atomic.Int64
}

func (failureCounter) Enabled(context.Context, slog.Level) bool { return true }
func (f failureCounter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return failureCounter{f.Handler.WithAttrs(attrs), f.n}
}

func (f failureCounter) Handle(ctx context.Context, r slog.Record) error {
	var text strings.Builder
	r.Attrs(func(a slog.Attr) bool {
		text.WriteString(a.String())
		return true
	})
	if strings.Contains(text.String(), "event=replica-failed") && !strings.Contains(text.String(), "the disk has crashed") {
		f.n.Add(1)
	}
	return f.Handler.Handle(ctx, r)
}

func newSmallCluster(t *testing.T, copyOnWrite bool, adjust ...func(*replica.Options)) *smallCluster {
	c := &smallCluster{content: 1}
	c.Cluster = New(t, 340, 3, append(adjust, func(o *replica.Options) {
		o.ReserveBytes, o.LogBytes, o.UnderWayBytes = smallReserve, 8*mib, mib
		o.Log = slog.New(failureCounter{o.Log.Handler(), &c.failures})
	})...)
	for _, m := range c.nodes {
		m.disk.SetCopyOnWrite(copyOnWrite)
		m.disk.SetSpace(smallDisk)
		c.must(m.disk.FS().Remove("log/" + disk.BallastFile)) // it was created of zeros
	}
	for node := uint64(1); node <= 3; node++ {
		c.Restart(node)
	}
	c.vol = c.Volume("v")
	c.kept = c.create(c.vol, "kept")
	c.write(c.kept, 0, c.content)
	time.Sleep(time.Second)
	return c
}

// onBothKinds runs a test on disks that overwrite in place, and on disks that copy on write.
func onBothKinds(t *testing.T, test func(*testing.T, *smallCluster)) {
	t.Parallel()
	for _, copyOnWrite := range []bool{false, true} {
		t.Run(fmt.Sprintf("copy on write %t", copyOnWrite), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newSmallCluster(t, copyOnWrite)) })
		})
	}
}

// answer returns the errno of an operation, which must be answered.
func (c *smallCluster) answer(op volume.Op) volume.Errno {
	c.t.Helper()
	res, err := c.Do(1, c.vol, op, 30*time.Second)
	if err != nil {
		c.t.Fatalf("operation %d at byte %d: %v", op.Kind, op.Offset, err)
	}
	return res.Err
}

// write writes the nth piece of a file; false: there was no space.
func (c *smallCluster) write(f volume.Attr, n int, content byte) bool {
	c.t.Helper()
	errno := c.answer(writeOp(f, uint64(n*pieceBytes), bytes.Repeat([]byte{content}, pieceBytes)))
	if errno != volume.OK && errno != volume.ENOSPC {
		c.t.Fatalf("write of piece %d: errno %d", n, errno)
	}
	return errno == volume.OK
}

// fillUp writes a new file, with a pause after each piece, until it is refused, and returns how many pieces it has.
func (c *smallCluster) fillUp(name string, pause time.Duration) (f volume.Attr, pieces int) {
	c.t.Helper()
	for f = c.create(c.vol, name); c.write(f, pieces, 2); pieces++ {
		time.Sleep(pause)
	}
	return f, pieces
}

func (c *smallCluster) expectPiece(f volume.Attr, n int, content byte) {
	c.t.Helper()
	res, err := c.Do(2, c.vol, readOp(f, uint64(n*pieceBytes), pieceBytes), 30*time.Second)
	if err != nil || !bytes.Equal(res.Data, bytes.Repeat([]byte{content}, pieceBytes)) {
		c.t.Fatalf("read of piece %d: %v, errno %d, %d bytes; want all %d", n, err, res.Err, len(res.Data), content)
	}
}

func (c *smallCluster) delete(name string) {
	c.t.Helper()
	if errno := c.answer(volume.Op{Kind: volume.Remove, File: volume.RootID, Gen: 1, Name: name}); errno != volume.OK {
		c.t.Fatalf("remove %s: errno %d", name, errno)
	}
}

// expectRecovery expects that new blocks can be written again, and that all replicas become equal without ever having failed.
func (c *smallCluster) expectRecovery() {
	c.t.Helper()
	c.wait("a write to new blocks", func() bool { return c.write(c.kept, 1, 9) })
	c.expectPiece(c.kept, 0, c.content)
	c.sameEverywhere(c.vol)
	if n := c.failures.Load(); n > 0 {
		c.t.Errorf("replicas have failed %d times", n)
	}
}

func (c *smallCluster) crashAll() {
	for node := uint64(1); node <= 3; node++ {
		c.Crash(node)
	}
	for node := uint64(1); node <= 3; node++ {
		c.Start(node)
	}
}

// withoutMeasuring delays the nodes' periodic measurements of their free space until do returns.
func (c *smallCluster) withoutMeasuring(do func()) {
	done := make(chan struct{})
	defer close(done)
	for _, m := range c.nodes {
		m.disk.OnOp(func(op, name string, off, n int64) error {
			if op == "space" && name == "." {
				<-done
			}
			return m.trouble.hook(op, name, off, n)
		})
	}
	synctest.Wait() // for a measurement that has already begun
	do()
}

// Goal: a volume that a guest has filled refuses writes, serves all that it has acknowledged, also after all nodes have lost power, and
// recovers when a file is deleted. Method: the guest writes slowly, or so fast that the disks are full before any node has measured them.
func TestFullDisk_DeletingRecovers(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{20 * time.Millisecond, 0} {
		t.Run(fmt.Sprint("pause ", pause), func(t *testing.T) {
			onBothKinds(t, func(t *testing.T, c *smallCluster) {
				f, pieces := c.fillUp("big", pause)
				for range 2 {
					for n := range pieces {
						c.expectPiece(f, n, 2)
					}
					c.crashAll()
				}
				c.delete("big")
				c.expectRecovery()
			})
		})
	}
}

// Goal: overwrites alone never take a volume down. They continue on a full volume, unless snapshots of the file system keep the old
// blocks. Then they are refused, reads and restarts still work, and destroying the snapshots ends it.
func TestFullDisk_Overwrites(t *testing.T) {
	onBothKinds(t, func(t *testing.T, c *smallCluster) {
		f, pieces := c.fillUp("big", 20*time.Millisecond)
		for n := range pieces {
			if time.Sleep(20 * time.Millisecond); !c.write(f, n, 3) {
				t.Fatalf("the overwrite of piece %d of %d is refused", n, pieces)
			}
		}
		if space, _ := c.nodes[0].disk.FS().Space(); !space.CopyOnWrite {
			return
		}
		time.Sleep(5 * time.Second)
		for _, m := range c.nodes {
			m.disk.Snapshot()
		}
		done := 0
		refused := func() bool {
			if c.write(f, done, 4) {
				done++
				return false
			}
			return slices.ContainsFunc([]uint64{1, 2, 3}, func(node uint64) bool {
				_, reason := c.healthOf(node, node)
				return strings.Contains(reason, "overwrites need free space")
			})
		}
		c.wait("a refusal that status explains", refused)
		if done >= pieces {
			t.Fatalf("all %d pieces were overwritten", pieces)
		}
		c.crashAll()
		c.expectPiece(f, done-1, 4)
		c.expectPiece(f, done, 3)
		for _, m := range c.nodes {
			m.disk.DestroySnapshots()
		}
		c.wait("an overwrite", func() bool { return c.write(f, done, 4) })
		c.delete("big")
		c.expectRecovery()
	})
}

// Goal: when something else takes the last byte of all disks between two writes, the next write is served from memory, and
// deleting a file in the volume still ends it.
func TestFullDisk_FilledByOthers(t *testing.T) {
	onBothKinds(t, func(t *testing.T, c *smallCluster) {
		big, fresh := c.create(c.vol, "big"), c.create(c.vol, "fresh")
		for n := range 8 * mib / pieceBytes {
			c.write(big, n, 2)
			time.Sleep(20 * time.Millisecond)
		}
		time.Sleep(time.Second)
		c.withoutMeasuring(func() {
			c.SetDisksFull(true)
			if !c.write(fresh, 0, 5) {
				t.Fatal("the write was refused before a node could know")
			}
		})
		c.expectPiece(fresh, 0, 5)
		for n := 1; c.write(fresh, n, 5); n++ { // the log may have freed some space
			time.Sleep(20 * time.Millisecond)
		}
		c.delete("big")
		c.expectRecovery()
		c.expectPiece(fresh, 0, 5)
	})
}

// Goal: a replica that the volume has outgrown catches up after a discard or a deletion, although that is behind entries for which it has
// no space. Method: one disk is smaller. The primary's log still has those entries, or it takes a resync.
func TestFullDisk_SmallerReplica(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for _, pieces := range []int{12, 80} {
		t.Run(fmt.Sprint(pieces, " pieces behind"), func(t *testing.T) {
			onBothKinds(t, func(t *testing.T, c *smallCluster) {
				small := c.Primary(c.vol)%3 + 1
				for node := uint64(1); node <= 3; node++ {
					if node != small {
						c.limit(node, 0)
					}
				}
				big := c.create(c.vol, "big")
				for n, behind := 0, 0; behind < pieces; n++ {
					c.write(big, n, 2)
					time.Sleep(20 * time.Millisecond)
					if c.Node(small).Stats().FreeBytes < smallReserve/2 {
						behind++
					}
				}
				time.Sleep(10 * time.Second)
				for n := 0; c.Node(small).Stats().FreeBytes >= smallReserve/2; n++ { // its log has shrunk
					c.write(big, 1000+n, 2)
					c.write(big, 2000+n, 2)
					time.Sleep(time.Second)
				}
				if pieces == 12 {
					c.answer(volume.Op{Kind: volume.Deallocate, File: big.File, Gen: big.Gen, Offset: pieceBytes, Count: 8 * mib, Cred: root})
				} else {
					c.delete("big")
				}
				c.expectRecovery()
				if c.resyncMarked(small, c.vol) {
					t.Error("the replica still counts as unfinished")
				}
			})
		})
	}
}

// Goal: a full volume refuses a snapshot, after which guests could not overwrite their blocks, and deleting an older one frees space.
func TestFullDisk_Snapshots(t *testing.T) {
	onBothKinds(t, func(t *testing.T, c *smallCluster) {
		ctx, paths := context.Background(), []string{"image"}
		image := c.create(c.vol, "image")
		const pieces = 4 * mib / pieceBytes
		for content := range byte(2) {
			for n := range pieces {
				c.write(image, 4*n, 2+content) // so sparse that a merge fits the small segments
				time.Sleep(50 * time.Millisecond)
			}
			if content == 0 {
				c.Node(1).Gather(ctx)
				c.must(c.Node(1).TakeSnapshot(ctx, "v", "old", paths))
			}
		}
		for range 3 { // logs that shrink free some of it
			for _, m := range c.nodes {
				space, _ := m.disk.FS().Space()
				m.disk.SetSpace(int64(space.TotalBytes - space.FreeBytes + smallReserve*3/4))
			}
			time.Sleep(5 * time.Second)
		}
		if err := c.Node(1).TakeSnapshot(ctx, "v", "new", paths); err == nil || !strings.Contains(err.Error(), "no free space") {
			t.Fatalf("a snapshot of a full volume: %v", err)
		}
		c.must(c.Node(1).DeleteSnapshot(ctx, "v", "old", paths))
		c.expectRecovery()
		c.expectPiece(image, 4*(pieces-1), 3)
	})
}

// Goal: a replica whose sync has failed for lack of space, which may have lost bytes, is opened again soon after that ends, however long
// it has lasted and whatever the disk says of its free space.
func TestFullDisk_FailedSync(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSmallCluster(t, true, func(o *replica.Options) { o.CheckpointInterval = time.Second })
		node := c.Primary(c.vol)%3 + 1
		m := c.nodes[node-1]
		m.disk.OnOp(func(op, name string, _, _ int64) error {
			if op == "sync" && strings.HasPrefix(name, "volumes/") {
				return syscall.EDQUOT
			}
			return nil
		})
		c.write(c.kept, 1, 2)
		time.Sleep(2 * time.Minute)
		if state, _ := reasonOf(c.Cluster, c.vol, node); state != replica.Failed {
			t.Fatalf("the replica is %s", state)
		}
		m.disk.OnOp(m.trouble.hook)
		time.Sleep(12 * time.Second)
		if state, reason := reasonOf(c.Cluster, c.vol, node); state != replica.UpToDate {
			t.Fatalf("the replica is %s: %s", state, reason)
		}
		c.sameEverywhere(c.vol)
	})
}

// Goal: a small log device limits nothing. When it is full, the node says so, names it, and reports no free space.
func TestFullDisk_LogDevice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		logDisk := disk.NewMem(341)
		logDisk.SetSpace(8 * mib)
		opt := (&Cluster{t: t, Net: newNetwork(341), seed: 341, start: time.Now()}).machine().opt
		opt.Disk = withLogDisk{opt.Disk, logDisk.FS()}
		if err := opt.Disk.MkdirAll(replica.LogDir + "/lost+found"); err != nil { // a mount point is no sign of data
			t.Fatal(err)
		}
		if _, err := replica.Init(opt, "sim", "node1"); err != nil {
			t.Fatal(err)
		}
		n, err := replica.Open(opt)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if _, err := n.CreateVolume(t.Context(), "v", 0); err != nil {
			t.Fatal(err)
		}
		look := func() (free uint64, reason string) {
			time.Sleep(fullAfter)
			v := n.Status(t.Context()).Volumes[0]
			return v.FreeBytes, v.Replicas[0].Reason
		}
		if free, reason := look(); free < 1<<40 || reason != "" {
			t.Errorf("with a small log device %d bytes are free: %q", free, reason)
		}
		logDisk.FillUp()
		if free, reason := look(); free != 0 || !strings.Contains(reason, "the disk of its log is full") {
			t.Errorf("with a full log device %d bytes are free: %q", free, reason)
		}
		logDisk.SetSpace(8 * mib)
		if free, reason := look(); free < 1<<40 || reason != "" {
			t.Errorf("with space again %d bytes are free: %q", free, reason)
		}
	})
}
