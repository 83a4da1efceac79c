package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

// This file has the functions that the table of file kinds refers to. They make the victim of a
// cell create or change a file, and they choose the file and the byte to damage.

// restartTwice keeps a copy of the files while the victim is stopped.
func (r *damageRun) restartTwice() {
	for range 2 {
		r.stop(r.victim, agentStopped)
		r.keepCopy()
		r.start(r.victim)
		r.awaitRepair()
		time.Sleep(time.Second)
	}
}

func (r *damageRun) verifyTwice() {
	r.verifyAndRepair()
	time.Sleep(damageCheckpoint + 500*time.Millisecond) // a checkpoint writes the file
	r.keepCopy()
	r.verifyAndRepair()
}

func (r *damageRun) renewKeys() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	r.c.must(r.c.Node(r.healthy[0]).RenewKeys(ctx))
	r.c.awaitRenewed()
}

// changeAddresses has the healthy nodes announce fallback addresses, one after the other.
func (r *damageRun) changeAddresses() {
	for _, id := range r.healthy {
		r.c.must(r.c.Node(id).AdvertiseFallbacks([]string{fmt.Sprintf("%snode%d:7370", fallbackPrefix, id)}))
		time.Sleep(2 * time.Second)
		r.keepCopy()
	}
}

// sealSegment writes until the victim's log continues in a new segment.
func (r *damageRun) sealSegment() {
	tail := func() string {
		return segmentFromEnd(0)(r, r.pathsOf(fileKindNamed("segment")))
	}
	for first := tail(); tail() == first; {
		r.fillLog()
		time.Sleep(5 * time.Millisecond)
	}
}

// writeIndirectly writes into a hole of an object that is large enough for indirect writes.
func (r *damageRun) writeIndirectly() {
	const leastMiB = 4
	r.files[largeImage] = r.createFile(largeImage)
	for at := range leastMiB + 1 {
		if at == leastMiB {
			r.awaitCheckpoint() // the next one, which removes the write intent, is then far away
		}
		r.write(largeImage, at*mib, mib)
	}
}

// awaitCheckpoint returns just after the victim's next periodic checkpoint.
func (r *damageRun) awaitCheckpoint() {
	time.Sleep(time.Second) // a full log forces one earlier
	name := replica.VolumeDir(r.vol) + "/checkpoint"
	before, _ := content(r.disk(), name)
	r.write(smallImage, 0, blockBytes)
	r.c.wait("a checkpoint", func() bool {
		now, _ := content(r.disk(), name)
		return !slices.Equal(now, before)
	})
}

// interruptIndirectWrite leaves what a power loss does between an indirect write and its log entry:
// data in a hole, which only the write intent tells the next start to clear.
func (r *damageRun) interruptIndirectWrite() {
	r.tell("node %d has lost power during an indirect write", r.victim)
	object := objectOf(largeImage)(r, r.pathsOf(fileKindNamed("object")))
	r.c.must(changeFile(r.disk(), object, disk.ReadWrite, func(file disk.File) error {
		_, err := file.WriteAt(pattern(0), int64(len(r.model[largeImage])))
		return err
	}))
	if r.cell.injury == fileRemoved {
		r.strayAt = len(r.model[largeImage])
	}
}

// overwriteStrayBytes requires that no replica serves the data that a lost write intent has left in a
// hole, also after a partial write there. Nothing clears that data, so it is then overwritten.
func (r *damageRun) overwriteStrayBytes() {
	r.tell("write into the stray bytes, and then over them")
	length := len(pattern(0))
	r.write(largeImage, r.strayAt+length-blockBytes/2, 1)
	r.checkEachReplica()
	r.write(largeImage, r.strayAt, length)
}

// loseObject truncates an object while the victim is stopped. The next write to it makes the victim
// record the loss.
func (r *damageRun) loseObject() {
	object := objectOf(plainImage)(r, r.pathsOf(fileKindNamed("object")))
	r.stop(r.victim, agentStopped)
	r.tell("node %d loses the end of %s", r.victim, object)
	r.c.must(truncateFile(r.disk(), object, 32<<10))
	r.start(r.victim)
	started := time.Now()
	if r.cell.role != onSecondary {
		r.mustLead(r.victim)
	}
	// Continue just after the victim's periodic check, so that the record outlasts the next writes.
	time.Sleep(2*time.Second - time.Since(started)%time.Second + 10*time.Millisecond)
}

// beginResync returns while the victim is the target of a resync.
func (r *damageRun) beginResync() {
	r.stop(r.victim, agentCrashed)
	r.touchExtents()
	r.outrunLog()
	r.start(r.victim)
	r.c.wait("the start of the resync", func() bool { return r.c.resyncMarked(r.victim, r.vol) })
}

// beginRebuild returns while the victim's replica is rebuilt, and its old copy is set aside.
func (r *damageRun) beginRebuild() {
	r.stop(r.victim, agentCrashed)
	r.c.must(flipFileByte(r.disk(), replica.VolumeDir(r.vol)+"/checkpoint", 100))
	r.start(r.victim)
	r.c.wait("the start of the rebuild", func() bool { return r.c.tryRebuild(r.victim, "v", false) == nil })
	r.keepCopy()
	r.c.wait("the start of the resync", func() bool { return r.c.resyncMarked(r.victim, r.vol) })
}

func firstPath(_ *damageRun, paths []string) string { return paths[0] }

func pathEndingIn(paths []string, id string) string {
	if i := slices.IndexFunc(paths, func(name string) bool { return path.Base(name) == id }); i >= 0 {
		return paths[i]
	}
	return ""
}

// objectOf picks the first object of a file in the volume, or that object's checksum file.
func objectOf(name string) func(*damageRun, []string) string {
	return func(r *damageRun, paths []string) string {
		return pathEndingIn(paths, fmt.Sprintf("%016x", uint64(r.files[name].File)))
	}
}

func (r *damageRun) topLayer(paths []string) string { return pathEndingIn(paths, r.topID) }

// segmentFromEnd picks the log segment that is so many before the one that is being written. If
// there is none, it picks the oldest.
func segmentFromEnd(count int) func(*damageRun, []string) string {
	return func(r *damageRun, paths []string) string {
		spares := slices.IndexFunc(paths, func(name string) bool { return len(r.frames(name, 1)) == 0 })
		if spares < 0 {
			spares = len(paths)
		}
		return paths[max(0, spares-1-count)]
	}
}

// frames returns the offsets of the frames in a segment's first blocks (replica/wal/format.go). It
// skips those that a recycled segment held before.
func (r *damageRun) frames(segment string, blocks int64) (offsets []int64) {
	file, err := r.disk().Open(segment, disk.ReadOnly)
	if err != nil {
		return nil
	}
	defer file.Close()
	header := make([]byte, 32)
	for at := int64(0); at < blocks*blockBytes; at += blockBytes {
		if _, err := file.ReadAt(header, at); err != nil {
			break
		}
		own := fmt.Sprintf("%010d.wal", binary.LittleEndian.Uint64(header[24:]))
		if string(header[:8]) == "trinaWAL" && strings.HasSuffix(segment, own) {
			offsets = append(offsets, at)
		}
	}
	return offsets
}

// lateFrame aims at the header or first record of one of a segment's last frames, which no
// checkpoint covers yet.
func (r *damageRun) lateFrame(segment string) int64 {
	const lastFrames, headerAndSlotBytes = 4, 48 + 40
	offsets := r.frames(segment, r.c.nodes[0].opt.SegmentBytes/blockBytes)
	offsets = offsets[max(0, len(offsets)-lastFrames):]
	return offsets[r.rng.IntN(len(offsets))] + r.rng.Int64N(headerAndSlotBytes)
}
