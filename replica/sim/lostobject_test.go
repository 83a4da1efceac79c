package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

const lostSlots = 40 // of 64 KiB

// lostObjectCluster has an image of lostSlots that is older than the checkpoints.
func lostObjectCluster(t *testing.T, size int) (*Cluster, volume.ID, volume.Attr) {
	c := New(t, 96, size, summed)
	vol := c.Volume("v")
	f := c.create(vol, "f")
	c.writeSlots(1, vol, f, lostSlots, 0)
	time.Sleep(3 * time.Second)
	return c, vol, f
}

// objectPaths returns the names of an object and its checksum file on a node's disk.
func (c *Cluster) objectPaths(node uint64, vol volume.ID, f volume.Attr) (fsys disk.FS, object, sums string) {
	fsys = c.nodes[node-1].disk.FS().Sub(replica.VolumeDir(vol))
	epochs, err := fsys.List("sums")
	c.must(err)
	return fsys, fmt.Sprintf("objects/%02x/%016x", uint8(f.File), uint64(f.File)), fmt.Sprintf("sums/%s/%016x", epochs[0], uint64(f.File))
}

// loseObject removes an object and its checksums while its node is down.
func (c *Cluster) loseObject(node uint64, vol volume.ID, f volume.Attr) {
	c.Crash(node)
	fsys, object, sums := c.objectPaths(node, vol, f)
	c.must(errors.Join(fsys.Remove(object), fsys.Remove(sums)))
	c.Start(node)
}

// forgeBlock returns a block of an object other bytes with a valid checksum, while its node is down.
func (c *Cluster) forgeBlock(node uint64, vol volume.ID, f volume.Attr, number int64, block []byte) {
	c.Crash(node)
	fsys, object, sums := c.objectPaths(node, vol, f)
	write := func(name string, off int64, b []byte) {
		file, err := fsys.Open(name, disk.ReadWrite)
		c.must(err)
		_, err = file.WriteAt(b, off)
		c.must(errors.Join(err, file.Sync(), file.Close()))
	}
	write(object, number*blockBytes, block)
	write(sums, number*4, binary.LittleEndian.AppendUint32(nil, crc32.Checksum(block, crc32.MakeTable(crc32.Castagnoli))))
	c.Start(node)
}

func (c *Cluster) awaitUpToDate(vol volume.ID) {
	c.wait("all replicas", func() bool { return strings.Count(c.replicas(vol), "UpToDate") == len(c.nodes) })
	time.Sleep(2 * time.Second)
}

// Goal: a replica that has lost an object with its checksums repairs it without a verification, as soon as a write meets it,
// although a guest never stops writing to one of its extents. Reads of that extent succeed meanwhile.
func TestLostObject_RepairedUnderWrites(t *testing.T) {
	t.Parallel()
	for _, primary := range []uint64{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c, vol, f := lostObjectCluster(t, 3)
			c.loseObject(1, vol, f)
			c.awaitUpToDate(vol)
			c.Transfer(vol, primary)
			ctx, stop := context.WithCancel(context.Background())
			stopped := make(chan struct{})
			go func() {
				defer close(stopped)
				for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
					if res, err := c.Do(primary, vol, writeOp(f, 0, pattern(0)[:512]), 2*time.Second); err != nil || res.Err != volume.OK {
						t.Errorf("write: %v, errno %d", err, res.Err)
					}
				}
			}()
			time.Sleep(20 * time.Millisecond)
			if res, err := c.Do(1, vol, readOp(f, 65536, 65536), 5*time.Second); err != nil || !bytes.Equal(res.Data, pattern(1)) {
				t.Errorf("read: %v, errno %d", err, res.Err)
			}
			time.Sleep(2 * time.Second)
			stop()
			<-stopped
			c.sameEverywhere(vol)
			fsys, _, _ := c.objectPaths(1, vol, f)
			if names, err := fsys.List("lost"); err != nil || len(names) > 0 {
				t.Errorf("node 1 still records the loss: %v, %v", names, err)
			}
		})
	}
}

// Goal: a replica whose table differs does not keep another one from repairing a lost object.
func TestLostObject_BesideWrongTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 98, 3, wideLog)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.Transfer(vol, 1)
		c.Crash(3)
		c.forge(3, vol, f, "") // the creation fails there
		c.Start(3)
		c.writeSlots(1, vol, f, lostSlots, 0)
		time.Sleep(2 * time.Minute) // for a checkpoint
		c.loseObject(1, vol, f)
		c.writeSlots(1, vol, f, 1, 0)
		c.awaitUpToDate(vol)
		if got := c.stored(1, vol, f, (lostSlots-1)*65536, 65536); !bytes.Equal(got, pattern(lostSlots-1)) {
			t.Error("the object is not repaired")
		}
	})
}

// Goal: a volume's only replica refuses what it has lost, also after a write has created the object again, and after a repair.
func TestLostObject_OnlyReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, vol, f := lostObjectCluster(t, 1)
		c.loseObject(1, vol, f)
		if res, err := c.Do(1, vol, writeOp(f, (lostSlots-1)*65536, pattern(1)), 10*time.Second); err != nil || res.Err != volume.OK {
			t.Fatal(err, res.Err)
		}
		c.mustReport(1, replica.Critical, "data-lost", "has lost data or checksums of f")
		if st := c.verify(1, vol, true); st.Damaged() != 3 {
			t.Errorf("a verification finds %+v", st.Findings)
		}
		if res, err := c.Do(1, vol, readOp(f, 0, 65536), 20*time.Second); err != nil || res.Err != volume.EIO {
			t.Errorf("a read of lost data: %v, errno %d", err, res.Err)
		}
		if res, err := c.Do(1, vol, readOp(f, (lostSlots-1)*65536, 65536), time.Second); err != nil || !bytes.Equal(res.Data, pattern(1)) {
			t.Errorf("a read of new data: %v, errno %d", err, res.Err)
		}
	})
}

// Goal: a verification finds the right bytes wherever one good copy of each block is left.
func TestRepair_GoodCopyWins(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(c *Cluster, vol volume.ID, f volume.Attr){
		"two copies have the same wrong bytes": func(c *Cluster, vol volume.ID, f volume.Attr) {
			c.damage(1, vol, f, 999, "wrong")
			c.damage(3, vol, f, 999, "wrong")
		},
		"two copies have turned into zeros": func(c *Cluster, vol volume.ID, f volume.Attr) {
			c.damage(1, vol, f, 0, string(zeroBlock[:]))
			c.damage(3, vol, f, 0, string(zeroBlock[:]))
		},
		"an older release gave checksums to zeros on two nodes": func(c *Cluster, vol volume.ID, f volume.Attr) {
			c.forgeBlock(1, vol, f, 0, zeroBlock[:])
			c.forgeBlock(3, vol, f, 0, zeroBlock[:])
		},
		"a block reads differently each time": func(c *Cluster, vol volume.ID, f volume.Attr) {
			object, reads, repaired := c.objectFile(3, vol, f), 0, false
			c.nodes[2].disk.OnOp(func(op, name string, off, n int64) (err error) {
				isObject := strings.Contains(name, "/objects/") && off == 0
				if repaired = repaired || isObject && op == "write" && n > blockBytes; isObject && op == "read" && !repaired {
					reads++
					_, err = object.WriteAt(fmt.Append(nil, "read ", reads), 0)
				}
				return err
			})
		},
		"only a checksum is damaged": func(c *Cluster, vol volume.ID, f volume.Attr) {
			c.Crash(2)
			c.must(c.flipSum(2, vol, f, 0))
			c.Start(2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, vol, f := lostObjectCluster(t, 3)
				damage(c, vol, f)
				c.awaitUpToDate(vol)
				if st := c.verify(2, vol, true); len(st.Findings) != 1 || st.Damaged() != 0 {
					t.Errorf("the verification finds %+v", st.Findings)
				}
				c.sameEverywhere(vol)
				c.readSlots(vol, f, 1)
			})
		})
	}
}

// Goal: the replicas repair each other without a verification if each fails in another block, which
// was then written in part.
func TestRepair_AfterPartialWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, vol, f := lostObjectCluster(t, 3)
		for node := range uint64(3) {
			c.damage(node+1, vol, f, int64(node)*blockBytes+999, "!")
			_, err := c.Do(1, vol, writeOp(f, node*blockBytes, pattern(0)[node*blockBytes:][:512]), time.Second)
			c.must(err)
		}
		c.awaitUpToDate(vol)
		if st := c.verify(2, vol, false); len(st.Findings) > 0 {
			t.Errorf("a verification finds %+v", st.Findings)
		}
		c.sameEverywhere(vol)
		c.readSlots(vol, f, 1)
	})
}

// Goal: where copies with valid checksums differ, the repair keeps the bytes that it replaces, and the finding says where.
func TestRepair_KeepsReplacedBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, vol, f := lostObjectCluster(t, 3)
		other := bytes.Repeat([]byte("other..."), blockBytes/8)
		c.forgeBlock(3, vol, f, 1, other)
		c.awaitUpToDate(vol)
		st := c.verify(1, vol, true)
		if len(st.Findings) != 1 || st.Damaged() != 0 {
			t.Fatalf("the verification finds %+v", st.Findings)
		}
		c.readSlots(vol, f, 1)
		_, path, _ := strings.Cut(st.Findings[0].Detail, "are kept in ")
		kept := volume.Attr{File: volume.RootID, Gen: 1}
		for name := range strings.SplitSeq(path, "/") {
			res, err := c.Do(2, vol, volume.Op{Kind: volume.Lookup, File: kept.File, Gen: kept.Gen, Name: name}, time.Second)
			if kept = res.Obj.After; err != nil || res.Err != volume.OK {
				t.Fatalf("%q: %v, errno %d", st.Findings[0].Detail, err, res.Err)
			}
		}
		res, err := c.Do(2, vol, readOp(kept, blockBytes, blockBytes), time.Second)
		if err != nil || !bytes.Equal(res.Data, other) || kept.SizeBytes != volume.ExtentBytes || kept.Mode != 0o600 {
			t.Errorf("%s is %+v, and has other bytes: %v", path, kept, err)
		}
	})
}

// Goal: data without checksums is served while the other replica is down, and gets no
// checksums until that replica has confirmed it.
func TestUnverified_ServedAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 97, 2, summed)
		c.addWitness(time.Millisecond)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.writeSlots(1, vol, f, lostSlots, 0)
		time.Sleep(3 * time.Second)
		c.Crash(1)
		fsys := c.nodes[0].disk.FS().Sub(replica.VolumeDir(vol))
		c.must(fsys.RemoveAll("sums"))
		c.Start(1)
		c.awaitUpToDate(vol)
		c.Crash(2)
		read := func() (haveSums bool) {
			for slot := range lostSlots {
				if res, err := c.Do(1, vol, readOp(f, uint64(slot)*65536, 65536), 10*time.Second); err != nil || !bytes.Equal(res.Data, pattern(slot)) {
					t.Fatalf("slot %d: %v, errno %d", slot, err, res.Err)
				}
			}
			_, err := c.nodes[0].disk.FS().Stat(replica.VolumeDir(vol) + "/sums")
			return err == nil
		}
		if read() {
			t.Error("checksums were computed without a confirmation")
		}
		c.Start(2)
		c.awaitUpToDate(vol)
		if st := c.verify(1, vol, false); len(st.Findings) > 0 || !read() {
			t.Errorf("a verification gives no checksums, or finds %+v", st.Findings)
		}
	})
}

// Goal: ok-to-stop and the margin do not rely on a node with known damage, until it is repaired. A node that needs a damaged
// file at its start must not stop either.
func TestDamage_BlocksStops(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		damage     func(c *Cluster, vol volume.ID, f volume.Attr)
		reason     string
		itselfStop bool
	}{
		"a start file": {func(c *Cluster, vol volume.ID, _ volume.Attr) {
			c.must(flipFileByte(c.nodes[2].disk.FS(), "node.json", 40))
			c.verify(1, vol, false)
		}, "node3 may not start again, because the file", false},
		"a block": {func(c *Cluster, vol volume.ID, f volume.Attr) {
			c.damage(3, vol, f, 9, "!")
			c.verify(1, vol, false)
		}, "node3 has damaged data of v", true},
		"a lost object": {func(c *Cluster, vol volume.ID, f volume.Attr) {
			c.nodes[2].opt.VerifyBytesPerSecond = 64 << 10
			c.loseObject(3, vol, f)
			c.writeSlots(1, vol, f, 1, 0)
			c.awaitUpToDate(vol)
		}, "node3 has damaged data of v", true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, vol, f := lostObjectCluster(t, 3)
				blockers := func(node string) string {
					found, err := c.Node(1).StopBlockers(context.Background(), node)
					c.must(err)
					return fmt.Sprint(found)
				}
				tt.damage(c, vol, f)
				if got := blockers("node2"); !strings.Contains(got, "volume v would be at risk: "+tt.reason) {
					t.Errorf("stopping node2: %s", got)
				}
				if got := blockers("node3"); (got == "[]") != tt.itselfStop {
					t.Errorf("stopping node3: %s", got)
				}
				if st := c.status(1); st.Margin.MayFail != 0 || !strings.Contains(st.Margin.Reason, tt.reason) || st.Health.Verdict != replica.Warning {
					t.Errorf("the margin is %+v, and health %+v", st.Margin, st.Health)
				}
				c.verify(1, vol, true)
				time.Sleep(time.Minute)
				if got := blockers("node2") + blockers("node3"); got != "[][]" || c.status(1).Margin.MayFail != 1 {
					t.Errorf("after the repair: %s", got)
				}
			})
		})
	}
}

// Goal: a replica that reports a lost object as repaired still has it after a power cut, without the
// help of another replica. Its new checksums are in no log.
func TestLostObject_RepairIsDurable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, vol, f := lostObjectCluster(t, 3)
		c.Crash(1)
		fsys, _, sums := c.objectPaths(1, vol, f)
		c.must(errors.Join(fsys.Remove(sums), fsys.SyncDir(path.Dir(sums))))
		c.nodes[0].opt.CheckpointInterval = time.Hour
		c.Start(1)
		c.awaitUpToDate(vol)
		c.Transfer(vol, 1)
		read := func(when string) {
			for slot := range lostSlots {
				if res, err := c.Do(1, vol, readOp(f, uint64(slot)*65536, 65536), time.Minute); err != nil || !bytes.Equal(res.Data, pattern(slot)) {
					t.Fatalf("slot %d %s: %v, errno %d", slot, when, err, res.Err)
				}
			}
		}
		read("before the repair")
		c.wait("the repair", func() bool {
			names, err := fsys.List("lost")
			return err == nil && len(names) == 0
		})
		for id := range uint64(3) {
			c.Crash(id + 1)
		}
		c.Start(1)
		time.Sleep(3 * time.Second)
		c.survive(1, []string{"node2", "node3"})
		read("after the power cut")
	})
}
