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
	"trinas/test/need"
)

// guestDir is the directory images/100 of a volume whose trash is on.
type guestDir struct {
	*Cluster
	name string
	vol  volume.ID
	dir  volume.Attr
}

func (c *Cluster) guestDir(name string) guestDir {
	g := guestDir{Cluster: c, name: name, vol: c.Volume(name), dir: volume.Attr{File: volume.RootID, Gen: 1}}
	c.must(c.Node(1).SetTrash(context.Background(), name, time.Hour))
	time.Sleep(time.Second)
	g.dir = g.change(volume.Op{Kind: volume.MkDir, Name: "images"})
	g.dir = g.change(volume.Op{Kind: volume.MkDir, Name: "100"})
	return g
}

// change executes an operation in the directory.
func (g guestDir) change(op volume.Op) volume.Attr {
	g.t.Helper()
	op.File, op.Gen, op.File2, op.Gen2 = g.dir.File, g.dir.Gen, g.dir.File, g.dir.Gen
	res, err := g.Do(2, g.vol, op, 2*time.Minute)
	if err != nil || res.Err != volume.OK {
		g.t.Fatalf("operation %d on %s: %v, errno %d", op.Kind, op.Name, err, res.Err)
	}
	return res.Obj.After
}

// write writes a file, which it creates if necessary, and returns the first refusal.
func (g guestDir) write(name string, size int) volume.Errno {
	g.t.Helper()
	f := g.change(volume.Op{Kind: volume.Create, Name: name})
	for off := 0; off < size; off += mib {
		time.Sleep(25 * time.Millisecond) // the small reserve of these tests allows no more (measureEvery)
		res, err := g.Do(2, g.vol, writeOp(f, uint64(off), bytes.Repeat([]byte{1}, min(mib, size-off))), 2*time.Minute)
		if g.must(err); res.Err != volume.OK {
			return res.Err
		}
	}
	return volume.OK
}

func (g guestDir) trashed(name string, size int) {
	g.write(name, size)
	g.change(volume.Op{Kind: volume.Remove, Name: name})
}

// expect compares the snapshots, each as its file's name and the start of its own.
func (g guestDir) expect(want ...string) {
	g.t.Helper()
	list, err := g.Node(2).Snapshots(context.Background(), g.name, "", false)
	g.must(err)
	var got []string
	for _, s := range list {
		if strings.HasPrefix(s.Name, volume.TrashPrefix) {
			s.Name = "trash"
		}
		got = append(got, strings.TrimPrefix(string(s.Path), "images/100/")+" "+s.Name)
	}
	if !slices.Equal(got, want) {
		g.t.Errorf("the snapshots are %q, want %q", got, want)
	}
}

// Goal: guests' disks go to the trash and other files do not. The trash outlives a change of primary,
// and expires.
func TestTrash_KeepsDisks(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 3801, 3, largeEntries)
		g := c.guestDir("v")
		for _, name := range []string{"vm-100-disk-0.raw", "vm-100-fleece-0.raw", "vm-100-cloudinit.qcow2", "vm-100-state-x.raw", "vm-100-unpacked-ova-0.vmdk", "notes.txt", ".nfs00af"} {
			g.trashed(name, blockBytes)
		}
		outside := g
		outside.dir = volume.Attr{File: volume.RootID, Gen: 1}
		outside.trashed("a.raw", blockBytes)
		time.Sleep(30 * time.Minute)
		c.Crash(c.Primary(g.vol)%2*2 + 1)
		g.write("old.qcow2", blockBytes)
		g.write("new", blockBytes)
		g.change(volume.Op{Kind: volume.Rename, Name: "new", Name2: "old.qcow2"})
		g.expect("vm-100-disk-0.raw trash", ".nfs00af trash", "old.qcow2 trash")
		time.Sleep(31 * time.Minute)
		g.expect("old.qcow2 trash")

		c.must(c.Node(2).SetTrash(context.Background(), "v", 0))
		time.Sleep(time.Second)
		g.change(volume.Op{Kind: volume.Remove, Name: "old.qcow2"})
		g.expect("old.qcow2 trash")
	})
}

// Goal: a guest that keeps writing hears no ENOSPC while any trash exists, whether a quota or
// the disks are the limit, and also if another volume has the trash. The oldest trash goes first.
func TestTrash_GivesWay(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for _, limit := range []string{"quota", "disks", "neighbour"} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 3802, 3, largeEntries, func(o *replica.Options) { o.LogBytes, o.ReserveBytes = 16*mib, 8*mib })
			g := c.guestDir("v")
			writer := g
			if limit == "neighbour" {
				writer = c.guestDir("neighbour")
			}
			for i := range 3 {
				g.trashed(fmt.Sprint(i, ".raw"), 30*mib)
			}
			for range 2 {
				writer.write("warm-up", 24*mib) // the log reaches its size
			}
			writer.change(volume.Op{Kind: volume.Remove, Name: "warm-up"})
			time.Sleep(2 * time.Minute)
			if limit == "quota" {
				c.must(c.setQuota(1, 120*mib, false))
			}
			for _, m := range c.nodes {
				if s, err := m.disk.FS().Space(); limit != "quota" && err == nil {
					m.disk.SetSpace(int64(s.TotalBytes-s.FreeBytes) + 38*mib)
				}
			}
			time.Sleep(time.Minute)
			g.expect("0.raw trash", "1.raw trash", "2.raw trash")
			if errno := writer.write("a.raw", 35*mib); errno != volume.OK {
				t.Fatalf("%s: errno %d", limit, errno)
			}
			time.Sleep(time.Minute)
			g.expect("1.raw trash", "2.raw trash")
			if errno := writer.write("b.raw", 70*mib); errno != volume.OK {
				t.Errorf("%s: errno %d while the trash could give way", limit, errno)
			}
			g.expect()
			if errno := writer.write("c.raw", 60*mib); errno != volume.ENOSPC {
				t.Errorf("%s: errno %d without trash", limit, errno)
			}
		})
	}
}

// Goal: restore points give way after the trash, the oldest first, unless the admin prefers a paused
// guest. A user's snapshot never does. One node's full disk costs nothing.
func TestPoints_GiveWay(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for _, pause := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 3803, 3, largeEntries)
			g := c.guestDir("v")
			c.must(c.setQuota(1, 64*mib, false))
			if pause {
				c.must(c.Node(1).ChangeSetting(context.Background(), "v", replica.WhenFullSetting, replica.KeepPoints))
			}
			for _, name := range []string{"user", "point=1", "point=2", "point=3"} {
				g.write("a.raw", 10*mib)
				f := g.change(volume.Op{Kind: volume.Lookup, Name: "a.raw"})
				g.change(volume.Op{Kind: volume.Snapshot, Name: name, Files: []volume.FileRef{{File: f.File, Gen: f.Gen}}})
			}
			g.trashed("t.raw", 5*mib)
			c.limit(1, noByte)
			time.Sleep(time.Minute)
			c.limit(1, 0)
			g.expect("a.raw user", "a.raw point=1", "a.raw point=2", "a.raw point=3", "t.raw trash")
			g.write("b.raw", 23*mib)
			time.Sleep(2 * time.Minute)
			if pause {
				g.expect("a.raw user", "a.raw point=1", "a.raw point=2", "a.raw point=3")
			} else {
				g.expect("a.raw user", "a.raw point=2", "a.raw point=3")
			}
			if errno := g.write("c.raw", 20*mib); (errno == volume.ENOSPC) != pause {
				t.Errorf("pause %t: errno %d", pause, errno)
			}
			if time.Sleep(2 * time.Minute); !pause {
				g.expect("a.raw user", "a.raw point=3") // the file still has all blocks of that point
			}
		})
	}
}

// Goal: beside a node whose disk is nearly full, the absence of another one deletes nothing. Only a write that
// lacks space does, in its own volume or a neighbour, and only if that can help it.
func TestTrash_StaysWhileNodeIsAway(t *testing.T) {
	t.Parallel()
	for _, which := range []string{"own", "neighbour", "hopeless"} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 7504, 3, largeEntries, func(o *replica.Options) { o.LogBytes, o.ReserveBytes = 16*mib, 8*mib })
			g := c.guestDir("v")
			writer, trashBytes, freeBytes := g, 12*mib, int64(10*mib)
			switch which {
			case "neighbour":
				writer = c.guestDir("neighbour")
			case "hopeless":
				trashBytes, freeBytes = blockBytes, 7*mib
			}
			g.trashed("0.raw", trashBytes)
			g.trashed("1.raw", trashBytes)
			for range 2 {
				writer.write("warm-up", 24*mib) // the log reaches its size
			}
			writer.write("a.raw", 0)
			writer.write("b.raw", 0)
			time.Sleep(time.Minute)
			for _, name := range []string{g.name, writer.name} {
				c.must(c.Node(2).Transfer(t.Context(), name, "node2"))
			}
			c.LimitFreeSpace(3, freeBytes)
			time.Sleep(5 * time.Second)
			c.Crash(1)
			time.Sleep(time.Minute)
			g.expect("0.raw trash", "1.raw trash")

			writer.write("a.raw", 3*mib)
			time.Sleep(5 * time.Second) // node 3 measures its free space
			errno := writer.write("b.raw", mib)
			if which == "hopeless" {
				g.expect("0.raw trash", "1.raw trash")
			} else if g.expect("1.raw trash"); errno != volume.OK {
				t.Errorf("%s: errno %d while the trash could give way", which, errno)
			}
		})
	}
}
