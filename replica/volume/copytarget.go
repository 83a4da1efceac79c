package volume

import "sync/atomic"

// On the log's disk, each sync of an object holds up the log for two flushes. If those are slow, indirect writes
// pay off only where many share a sync. That takes a copy: a stream of large writes into the holes of one file.

const (
	// A volume receives a copy while copyWrites of its latest recentWrites large writes belong to it.
	copyWrites, recentWrites = 12, 16
	// A copy in writes of less than longRunBytes is batched only if it has recently had deepBytes in flight.
	// A follower sees up to twice a guest's queue, because it applies later. A queue of 2 MiB must stay below this.
	deepBytes = 5 << 20
)

// copyTarget finds the file of a copy.
type copyTarget struct {
	enabled, found, batched atomic.Bool

	// Guarded by indirectWrites.mu.
	recent  [recentWrites]FileID // 0 for an overwrite
	next    int
	file    FileID // 0: none
	deepFor int    // the number of further writes for which the copy counts as deep
}

// DetectCopies says whether the volume is on the log's disk, and that has a slow flush.
func (v *Volume) DetectCopies(on bool) { v.indirectWrites.copyTarget.enabled.Store(on) }

// ReceivesCopy reports whether the latest large writes that Plan has seen are a copy. It needs DetectCopies, and
// takes no lock.
func (v *Volume) ReceivesCopy() bool {
	c := &v.indirectWrites.copyTarget
	return c.enabled.Load() && c.found.Load()
}

// BatchesCopy reports whether that copy also has enough in flight. Its writes may then be scattered, because
// Store syncs each object once instead of each run. It takes no lock.
func (v *Volume) BatchesCopy() bool {
	return v.ReceivesCopy() && v.indirectWrites.copyTarget.batched.Load()
}

// noteLargeWrite counts the write that Plan has just decoded.
func (v *Volume) noteLargeWrite(r footprint) {
	s := &v.indirectWrites
	c, file := &s.copyTarget, FileID(0)
	if !c.enabled.Load() {
		return
	}
	v.mu.RLock()
	if in := v.target(&s.op); in != nil && !in.blocks().AnyAllocated(r.off, r.end) {
		file = r.file
	}
	v.mu.RUnlock()
	c.recent[c.next], c.next = file, (c.next+1)%recentWrites
	if c.dominates(file) {
		c.file = file
	} else if !c.dominates(c.file) {
		c.file = 0
	}
	if c.deepFor = max(c.deepFor-1, 0); r.end-r.off >= longRunBytes || s.streamWith(r) >= deepBytes {
		c.deepFor = recentWrites
	}
	c.found.Store(c.file != 0)
	c.batched.Store(c.deepFor > 0)
}

func (c *copyTarget) dominates(file FileID) bool {
	count := 0
	for _, other := range c.recent {
		if other == file {
			count++
		}
	}
	return count >= copyWrites
}
