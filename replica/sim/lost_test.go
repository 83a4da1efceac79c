package sim

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
)

// damageLastFrame changes one byte of the newest frame of a node's log.
func (m *machine) damageLastFrame() error {
	fsys := m.disk.FS().Sub("log")
	names, err := fsys.List(".")
	if err != nil {
		return err
	}
	newest, where, at := uint64(0), "", int64(0)
	for _, name := range names {
		file, err := fsys.Open(name, disk.ReadOnly)
		if err != nil {
			return err
		}
		block := make([]byte, disk.BlockBytes)
		for off := int64(0); ; off += disk.BlockBytes {
			if n, _ := file.ReadAt(block, off); n < len(block) {
				break
			}
			if frame := binary.LittleEndian.Uint64(block[32:]); string(block[:8]) == "trinaWAL" && frame > newest {
				newest, where, at = frame, name, off
			}
		}
		file.Close()
	}
	file, err := fsys.Open(where, disk.ReadWrite)
	if err != nil {
		return err
	}
	_, err = file.WriteAt([]byte{0xff}, at+60)
	return errors.Join(err, file.Sync(), file.Close())
}

// Goal: a replica that has lost the end of its log, which it had answered for, does not count on as if it had never had it: it
// leaves service, says why, and comes back by itself as one that has forgotten. Its agent continues. Method: a secondary's newest frame is changed while the
// node is down; its log takes that for a torn one, but the primary knows better, and gives way to one that counts on nothing.
func TestCluster_LogEndLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 64, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		old := c.Primary(vol)
		bad := old%3 + 1
		c.writeSlots(bad, vol, f, 8, 0)
		time.Sleep(20 * time.Millisecond) // until the last write has reached it
		c.Crash(bad)
		if err := c.nodes[bad-1].damageLastFrame(); err != nil {
			t.Fatal(err)
		}
		c.Start(bad)
		c.wait("the replica's failure", func() bool { state, _ := c.replicaState(vol, bad); return state == "Failed" })
		_, reason := c.replicaState(vol, bad)
		for _, part := range []string{"the log of v", "its last entries are lost", "look at the disk"} {
			if !strings.Contains(reason, part) {
				t.Errorf("the reason %q does not say %q", reason, part)
			}
		}
		c.wait("a primary that does not count on what is lost", func() bool { return c.Primary(vol) != old }) // which may hand back to it
		c.writeSlots(bad, vol, f, 8, 100)                                                                     // through the others
		c.waitUpToDate(vol)
		c.wait("its vote", func() bool { return c.regained(bad) })
		c.sameEverywhere(vol)
	})
}
