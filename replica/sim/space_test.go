package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// Sizes of a disk that leave less than half of the reserve.
const (
	fullDisk  = 64 << 20
	noByte    = -1              // what is used, and no more
	fullAfter = 2 * time.Second // so long it may take until the nodes have told each other, and handed over
)

// limit makes a node's disk that large.
func (c *Cluster) limit(node uint64, size int64) {
	if m := c.nodes[node-1].disk; size == noByte {
		m.FillUp()
	} else {
		m.SetSpace(size)
	}
}

// filler writes 4 KiB to a file, each time to a block that holds nothing yet, or again to the first one.
type filler struct {
	c     *Cluster
	vol   volume.ID
	file  volume.Attr
	block uint64
}

func newFiller(c *Cluster, vol volume.ID, name string) *filler {
	c.t.Helper()
	f := &filler{c: c, vol: vol, file: c.create(vol, name)}
	f.expect(1, f.block, volume.OK)
	time.Sleep(time.Second) // it is in all objects
	return f
}

func (f *filler) expect(node, block uint64, want volume.Errno) {
	f.c.t.Helper()
	res, err := f.c.Do(node, f.vol, writeOp(f.file, block*blockBytes, bytes.Repeat([]byte{byte(node)}, blockBytes)), 5*time.Second)
	if err != nil || res.Err != want {
		f.c.t.Errorf("write of block %d through node %d: %v, errno %d, want %d", block, node, err, res.Err, want)
	}
}

// grow writes to a new block through every node, and again to the first.
func (f *filler) grow(want volume.Errno) {
	f.c.t.Helper()
	for node := uint64(1); node <= uint64(len(f.c.nodes)); node++ {
		f.block++
		f.expect(node, f.block, want)
		f.expect(node, 0, volume.OK)
		if res, err := f.c.Do(node, f.vol, readOp(f.file, 0, blockBytes), 5*time.Second); err != nil || res.Err != volume.OK || res.Data[0] != byte(node) {
			f.c.t.Errorf("read through node %d: %v, errno %d", node, err, res.Err)
		}
	}
}

// reasonOf is the state and the reason that status gives for a replica.
func reasonOf(c *Cluster, vol volume.ID, node uint64) (state replica.ReplicaState, reason string) {
	for _, v := range c.Node(node%3 + 1).Status(context.Background()).Volumes {
		for _, r := range v.Replicas {
			if v.ID == vol && r.Node == fmt.Sprintf("node%d", node) {
				state, reason = r.State, r.Reason
			}
		}
	}
	return state, reason
}

// Goal: one node's full disk refuses nobody's writes while a majority has space, whether that node is the primary or not; status says which
// disk it is; the replica catches up when it has space again, and its contents are the others'. Method: the disk is full down to half of the
// reserve, or to its last byte.
func TestCluster_OneDiskFull(t *testing.T) {
	t.Parallel()
	for _, size := range []int64{fullDisk, noByte} {
		for _, primary := range []bool{false, true} {
			t.Run(fmt.Sprintf("size %d, primary %t", size, primary), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := New(t, 320, 3)
					vol := c.Volume("v")
					f := newFiller(c, vol, "f")
					c.waitUpToDate(vol)
					full := c.Primary(vol)
					if !primary {
						full = full%3 + 1
					}
					c.limit(full, size)
					time.Sleep(fullAfter)
					for range 20 {
						f.grow(volume.OK)
					}
					if c.Primary(vol) == full {
						t.Error("the node with the full disk is the primary")
					}
					time.Sleep(2 * time.Second)
					if state, reason := reasonOf(c, vol, full); state != replica.Outdated || !strings.Contains(reason, "disk is full") {
						t.Errorf("status says of the full replica: %s %q", state, reason)
					}
					c.nodes[full-1].disk.SetSpace(0)
					c.waitUpToDate(vol)
					if state, reason := reasonOf(c, vol, full); state != replica.UpToDate || reason != "" {
						t.Errorf("with room again status says: %s %q", state, reason)
					}
					c.sameEverywhere(vol)
				})
			})
		}
	}
}

// Goal: a disk that is filled at once, before anybody has seen it, does not take its replica out of service: that says why it is behind, and catches up as soon
// as there is space. Method: the first write to a file is on its way to the secondaries' objects.
func TestCluster_FilledAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 324, 3)
		vol := c.Volume("v")
		f := newFiller(c, vol, "f")
		full := c.Primary(vol)%3 + 1
		f.expect(1, 1, volume.OK)
		c.limit(full, noByte)
		time.Sleep(fullAfter)
		f.grow(volume.OK)
		time.Sleep(fullAfter)
		if state, reason := reasonOf(c, vol, full); state != replica.Outdated || !strings.Contains(reason, "disk is full") {
			t.Errorf("status says of the full replica: %s %q", state, reason)
		}
		c.nodes[full-1].disk.SetSpace(0)
		time.Sleep(5 * time.Second)
		if state, reason := reasonOf(c, vol, full); state != replica.UpToDate || reason != "" {
			t.Errorf("5 s after there is room status says: %s %q", state, reason)
		}
		c.sameEverywhere(vol)
	})
}

// Goal: a node starts on a disk that others have filled to the last byte, again and again, and its guests have their storage; a crash
// costs no more. With space again it is as before.
func TestCluster_StartOnFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 325, 3)
		vol := c.Volume("v")
		f := newFiller(c, vol, "f")
		c.limit(2, noByte)
		time.Sleep(fullAfter)
		for range 3 {
			c.Restart(2)
			f.grow(volume.OK)
			c.Crash(2)
			c.Start(2)
			f.grow(volume.OK)
		}
		c.nodes[1].disk.SetSpace(0)
		c.waitUpToDate(vol)
		time.Sleep(time.Second)
		if _, err := c.nodes[1].disk.FS().Stat("ballast"); err != nil {
			t.Errorf("there is room for the next time, and no ballast: %v", err)
		}
		c.sameEverywhere(vol)
	})
}

// Goal: with two of three disks full a write that needs space is refused before anybody accepts it; what overwrites, reads and removes continues,
// also while a full node is away; with space again so does all.
func TestCluster_MajorityFull(t *testing.T) {
	t.Parallel()
	for _, size := range []int64{fullDisk, noByte} {
		t.Run(fmt.Sprintf("size %d", size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 6, 3)
				vol := c.Volume("v")
				f := newFiller(c, vol, "f")
				c.waitUpToDate(vol)
				for node := uint64(1); node <= 2; node++ {
					c.limit(node, size)
				}
				time.Sleep(fullAfter)
				f.grow(volume.ENOSPC)
				c.Pause(1)
				time.Sleep(4 * time.Second)
				f.expect(3, 0, volume.OK)
				f.expect(3, f.block+1, volume.ENOSPC)
				c.Resume(1)
				c.nodes[0].disk.SetSpace(0)
				time.Sleep(fullAfter)
				f.grow(volume.OK)
				c.nodes[1].disk.SetSpace(0)
				c.waitUpToDate(vol)
				c.sameEverywhere(vol)
			})
		})
	}
}

// Goal: a node whose disk has not a byte for its log stays, and does not look as if it hung; the others continue with what takes no space, and it
// catches up by itself. When no disk has a byte, writes are answered, with ENOSPC if need be, and succeed once there is space. Method: guests overwrite their blocks
// until the logs, which are kept short, need more than they have.
func TestCluster_LogFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 323, 3)
		vol := c.Volume("v")
		f := newFiller(c, vol, "f")
		const piece = 256 << 10
		overwrite := func(wait time.Duration) error {
			for range 24 {
				if res, err := c.Do(3, vol, writeOp(f.file, 0, bytes.Repeat([]byte{7}, piece)), wait); err != nil || res.Err != volume.OK {
					return fmt.Errorf("%v, errno %d", err, res.Err)
				}
			}
			return nil
		}
		if err := overwrite(time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		full := c.Primary(vol)
		c.limit(full, noByte)
		time.Sleep(fullAfter)
		if err := overwrite(time.Second); err != nil {
			t.Errorf("one log is full: %v", err)
		}
		for node := uint64(1); node <= 3; node++ {
			c.limit(node, noByte)
		}
		time.Sleep(fullAfter)
		for range 24 {
			res, err := c.Do(3, vol, writeOp(f.file, 0, bytes.Repeat([]byte{8}, piece)), 30*time.Second)
			if err != nil || res.Err != volume.OK && res.Err != volume.ENOSPC {
				t.Fatalf("all logs are full: %v, errno %d", err, res.Err)
			}
		}
		for node := uint64(1); node <= 3; node++ {
			if err := c.Node(node).Err(); err != nil {
				t.Errorf("node %d has ended: %v", node, err)
			}
			for _, v := range c.Node(node).Vitals() {
				if v.Name == replica.LogVital && v.Busy {
					t.Errorf("the log of node %d looks as if it hung", node)
				}
			}
		}
		for _, m := range c.nodes {
			m.disk.SetSpace(0)
		}
		time.Sleep(fullAfter)
		if err := overwrite(time.Second); err != nil {
			t.Errorf("with room again: %v", err)
		}
		c.waitUpToDate(vol)
		c.sameEverywhere(vol)
	})
}

// Goal: a client that makes files until the disks have no inode left is told so before anybody's replica fails: other files are written to,
// and what is removed makes space again. Method: small disks, all alike.
func TestCluster_NoInodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 321, 3)
		vol := c.Volume("v")
		f := newFiller(c, vol, "old")
		for _, m := range c.nodes {
			m.disk.SetFiles(1200)
		}
		var made []string
		told := volume.OK
		for told == volume.OK && len(made) < 1200 {
			name := fmt.Sprintf("f%d", len(made))
			res, err := c.Do(1, vol, createOp(name, volume.RequestID{}), 5*time.Second)
			if err == nil && res.Err == volume.OK {
				made = append(made, name)
				res, err = c.Do(1, vol, writeOp(res.Obj.After, 0, []byte("x")), 5*time.Second)
			}
			if err != nil {
				t.Fatalf("file %s: %v", name, err)
			}
			told = res.Err
			time.Sleep(5 * time.Millisecond) // as fast as a disk is: what is free is looked at 4 times a second
		}
		if told != volume.ENOSPC || len(made) < 600 {
			t.Errorf("after %d files the client was told errno %d", len(made), told)
		}
		time.Sleep(fullAfter)
		f.grow(volume.OK)
		if _, reason := reasonOf(c, vol, 2); !strings.Contains(reason, "files") {
			t.Errorf("status says: %q", reason)
		}
		for _, name := range made[:len(made)/2] {
			op := volume.Op{Kind: volume.Remove, File: volume.RootID, Gen: 1, Name: name}
			if res, err := c.Do(2, vol, op, 5*time.Second); err != nil || res.Err != volume.OK {
				t.Fatalf("remove %s: %v, errno %d", name, err, res.Err)
			}
		}
		time.Sleep(fullAfter)
		newFiller(c, vol, "new").grow(volume.OK)
		c.waitUpToDate(vol)
		c.sameEverywhere(vol)
	})
}

// Goal: with few descriptors, of which a client's files would need more, everything continues, slower at most. Method: 200 files are written to
// and read by nodes that may have 60 files open, while they count on more.
func TestCluster_FewDescriptors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 322, 3)
		vol := c.Volume("v")
		for _, m := range c.nodes {
			m.disk.SetHandles(60)
		}
		var files []volume.Attr
		for i := range 200 {
			file := c.create(vol, fmt.Sprintf("f%d", i))
			files = append(files, file)
			if res, err := c.Do(1, vol, writeOp(file, 0, []byte{byte(i)}), 5*time.Second); err != nil || res.Err != volume.OK {
				t.Fatalf("write file %d: %v, errno %d", i, err, res.Err)
			}
		}
		for i, file := range files {
			if res, err := c.Do(2, vol, readOp(file, 0, 1), 5*time.Second); err != nil || !slices.Equal(res.Data, []byte{byte(i)}) {
				t.Fatalf("read file %d: %v, errno %d", i, err, res.Err)
			}
		}
		c.waitUpToDate(vol)
		c.sameEverywhere(vol)
	})
}

// Goal: an operation that was carried out is never told ENOSPC when it is sent again, since who asked for
// it would believe that nothing had happened. Method: a file is created, the disks are full then, and the same
// request comes again through each node, as after an answer that was lost; a new request is refused.
func TestCluster_RepeatedWhenFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 12, 3)
		vol := c.Volume("v")
		create := func(node uint64, xid uint32) volume.Result {
			t.Helper()
			op := createOp(fmt.Sprintf("f%d", xid), volume.RequestID{Client: 7, XID: xid, Sum: xid})
			res, err := c.Do(node, vol, op, 5*time.Second)
			if err != nil {
				t.Fatalf("create through node %d: %v", node, err)
			}
			return res
		}
		first := create(1, 1)
		for _, m := range c.nodes {
			m.disk.SetSpace(fullDisk)
		}
		time.Sleep(fullAfter)
		for node := uint64(1); node <= 3; node++ {
			if res := create(node, 1); res.Err != volume.OK || res.Obj.After.File != first.Obj.After.File {
				t.Errorf("again through node %d: errno %d, file %d, want the first answer", node, res.Err, res.Obj.After.File)
			}
			if res := create(node, 2); res.Err != volume.ENOSPC {
				t.Errorf("another through node %d: errno %d, want ENOSPC", node, res.Err)
			}
		}
	})
}
