package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"trinas/replica/volume"
)

// This file has what guests and admins do after the damage. A step may fail, but it must never
// return wrong bytes.

// stepWait is how long a step waits for one request.
const stepWait = 5 * time.Second

func (r *damageRun) steps() []func() {
	return []func(){
		r.readEverywhere,
		func() { r.tryLead(r.victim); r.readEverywhere() },
		r.writeWholeBlocks,
		r.writePartialBlocks,
		r.extendFiles,
		r.resyncFromVictim,
		r.mergeSnapshot,
		func() { r.verifyAndRepair() },
		r.export,
		func() { r.restartVictim(agentStopped) },
		func() { r.restartVictim(agentCrashed) },
	}
}

// client returns a random data node that is running.
func (r *damageRun) client() uint64 {
	up := slices.DeleteFunc(slices.Clone(r.dataNodes()), func(id uint64) bool { return r.c.Node(id) == nil })
	return up[r.rng.IntN(len(up))]
}

// do returns an error if the operation has failed or was not answered.
func (r *damageRun) do(node uint64, op volume.Op) (volume.Result, error) {
	res, err := r.c.Do(node, r.vol, op, stepWait)
	if err == nil && res.Err != volume.OK {
		err = fmt.Errorf("errno %d", res.Err)
	}
	return res, err
}

func (r *damageRun) createFile(name string) volume.Attr {
	res, err := r.do(r.healthy[0], createOp(name, volume.RequestID{}))
	r.c.must(err)
	return res.Obj.After
}

// write writes random bytes.
func (r *damageRun) write(name string, offset, length int) {
	data := make([]byte, 0, length+8)
	for len(data) < length {
		data = binary.LittleEndian.AppendUint64(data, r.rng.Uint64())
	}
	r.writeBytes(name, offset, data[:length])
}

// writeBytes repeats a failed write after the repair, because its outcome is unknown. It must
// succeed then.
func (r *damageRun) writeBytes(name string, offset int, data []byte) {
	length, op := len(data), writeOp(r.files[name], uint64(offset), data)
	if _, err := r.do(r.client(), op); err != nil {
		r.tell("the write of %d bytes at %d of %s fails: %v", length, offset, name, err)
		r.verifyAndRepair()
		if _, err := r.do(r.client(), op); err != nil {
			r.t.Fatalf("the write of %d bytes at %d of %s still fails after the repair: %v", length, offset, name, err)
		}
	}
	file := r.model[name]
	file = append(file, make([]byte, max(0, offset+length-len(file)))...)
	copy(file[offset:], data)
	r.model[name] = file
}

// eachExtent calls do with the offset of each extent of the images that can be damaged.
func (r *damageRun) eachExtent(do func(name string, offset int)) {
	for _, name := range []string{plainImage, layeredImage} {
		for offset := 0; offset < len(r.model[name]); offset += mib {
			do(name, offset)
		}
	}
}

// touchExtents changes one block of every extent, so that a replay writes to every object, and a
// resync copies all of them.
func (r *damageRun) touchExtents() {
	r.write(smallImage, 0, blockBytes)
	r.eachExtent(func(name string, offset int) { r.write(name, offset+68<<10, blockBytes) })
}

// writeWholeBlocks overwrites some data, and fills some holes.
func (r *damageRun) writeWholeBlocks() {
	r.tell("write whole blocks")
	r.write(smallImage, r.rng.IntN(5)*blockBytes, blockBytes)
	r.eachExtent(func(name string, offset int) {
		r.write(name, offset+r.rng.IntN(24)*blockBytes, 2*blockBytes)
		r.write(name, offset+(40+r.rng.IntN(8))*blockBytes, blockBytes)
	})
}

// writePartialBlocks writes a few bytes into a hole of each extent, and across both edges of the
// block at the damage's offset.
func (r *damageRun) writePartialBlocks() {
	r.tell("write parts of blocks")
	for _, name := range []string{plainImage, layeredImage, smallImage} {
		block := int(r.offset - r.offset%blockBytes)
		if block >= len(r.model[name]) || block%mib >= windowBytes-2*blockBytes {
			block = 0
		}
		r.write(name, block+r.rng.IntN(1000), 100)
		r.write(name, block+blockBytes-50, 100)
	}
	r.eachExtent(func(name string, offset int) { r.write(name, offset+200<<10+r.rng.IntN(blockBytes), 100) })
}

// extendFiles writes past the end of each file, and so past the end of a truncated object.
func (r *damageRun) extendFiles() {
	r.tell("extend the files")
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		if name != fillerImage {
			r.write(name, len(r.model[name])+r.rng.IntN(2*blockBytes), 5000)
		}
	}
}

// read compares a range of a file with want, which is the whole file. It returns the error of a
// read that fails.
func (r *damageRun) read(node uint64, name string, file volume.Attr, want []byte, offset, length int) error {
	res, err := r.do(node, readOp(file, uint64(offset), uint32(length)))
	if err != nil {
		return fmt.Errorf("read %s at %d through node %d: %w", name, offset, node, err)
	}
	r.compare(fmt.Sprintf("%s, read through node %d,", name, node), offset, res.Data, want[offset:min(offset+length, len(want))])
	return nil
}

func (r *damageRun) compare(what string, offset int, got, want []byte) {
	if bytes.Equal(got, want) {
		return
	}
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	r.t.Fatalf("WRONG BYTES: %s has %x at byte %d, want %x (%d of %d bytes were returned)", what,
		got[at:min(at+8, len(got))], offset+at, want[at:min(at+8, len(want))], len(got), len(want))
}

// readAll reads all files through one node, and returns the last error.
func (r *damageRun) readAll(node uint64) (last error) {
	for _, name := range slices.Sorted(maps.Keys(r.model)) {
		stride := mib
		if name == largeImage {
			stride = windowBytes
		}
		for offset := 0; offset < len(r.model[name]); offset += stride {
			began := time.Now()
			if err := r.read(node, name, r.files[name], r.model[name], offset, windowBytes); err != nil {
				if last = err; time.Since(began) >= stepWait {
					return last // the others would time out too
				}
			}
		}
	}
	return last
}

func (r *damageRun) readEverywhere() {
	for _, id := range r.dataNodes() {
		if r.c.Node(id) != nil {
			r.tell("read through node %d", id)
			r.tellError(r.readAll(id))
		}
	}
}

func (r *damageRun) tellError(err error) {
	if err != nil {
		r.tell("  error: %v", err)
	}
}

// outrunLog writes until the running nodes have dropped the entries that a stopped node lacks.
func (r *damageRun) outrunLog() {
	opt := r.c.nodes[0].opt
	for range max(opt.SegmentBytes, opt.LogBytes/2)/windowBytes + 1 {
		r.fillLog()
	}
	time.Sleep(time.Second)
}

// fillLog adds windowBytes to the log. It writes zeros, which leave no data for a verification to
// hash.
func (r *damageRun) fillLog() { r.writeBytes(fillerImage, 0, make([]byte, windowBytes)) }

func (r *damageRun) resyncFromVictim() {
	r.tell("let a node fall behind")
	r.awaitRepair() // the volume needs the victim for a majority
	r.lagging = r.healthy[1]
	r.stop(r.lagging, agentCrashed)
	r.touchExtents()
	r.outrunLog()
	r.finishResync()
}

// finishResync starts the lagging node with the victim as the primary, which is the source of every
// resync. It then reads what the lagging node has received.
func (r *damageRun) finishResync() {
	target := r.lagging
	if target == 0 {
		return // a failed write has led to a repair, which has started the node
	}
	r.tryLead(r.victim)
	r.awaitRepair()
	r.tell("node %d has had %d resyncs", target, r.c.figures(target).Resyncs)
	r.tryLead(target)
	r.tellError(r.readAll(target))
}

// mergeSnapshot deletes the snapshot, so that the primary merges the two layers.
func (r *damageRun) mergeSnapshot() {
	r.tryLead(r.victim)
	r.tell("delete the snapshot")
	ctx, cancel := context.WithTimeout(context.Background(), stepWait)
	defer cancel()
	r.snapshot = nil
	r.tellError(r.c.Node(r.client()).DeleteSnapshot(ctx, "v", damageSnapshot, []string{layeredImage}))
	time.Sleep(2 * time.Second)
	r.tell("merges that are left: %+v", r.volumeStatus().Merges)
}

// export reads clones of the images and of the snapshot, as trinas export does.
func (r *damageRun) export() {
	r.tryLead(r.victim)
	r.tell("export")
	r.tellError(r.exportImage(plainImage, "", r.model[plainImage]))
	r.tellError(r.exportImage(smallImage, "", r.model[smallImage]))
	if r.snapshot != nil {
		r.tellError(r.exportImage(layeredImage, damageSnapshot, r.snapshot))
	}
}

func (r *damageRun) exportImage(name, snapshot string, want []byte) error {
	node, clone := r.client(), fmt.Sprintf("export-%x", r.rng.Uint32())
	ctx, cancel := context.WithTimeout(context.Background(), stepWait)
	defer cancel()
	if err := r.c.Node(node).CloneImage(ctx, "v", name, snapshot, clone); err != nil {
		return err
	}
	entry := volume.Op{Kind: volume.Lookup, File: volume.RootID, Gen: 1, Name: clone}
	res, err := r.do(node, entry)
	if err != nil {
		return err
	}
	file := res.Obj.After
	entry.Kind = volume.Remove
	defer r.do(node, entry) // a clone that stays does no harm
	if res, err = r.do(node, volume.Op{Kind: volume.ReadMap, File: file.File, Gen: file.Gen}); err != nil {
		return err
	}
	runs, err := volume.DecodeMap(res.Data)
	r.c.must(err)
	got := make([]byte, file.SizeBytes)
	for _, run := range runs {
		if res, err = r.do(node, readOp(file, run.Offset, uint32(run.End-run.Offset))); err != nil {
			return fmt.Errorf("export %s: %w", name, err)
		}
		copy(got[run.Offset:], res.Data)
	}
	r.compare(fmt.Sprintf("%s, exported through node %d,", name, node), 0, got, want)
	return nil
}

func (r *damageRun) restartVictim(how agentState) {
	r.stop(r.victim, how)
	r.start(r.victim)
}
