package volume

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// confirmAll compares every extent, and confirms it as a verification does when the replicas agree.
func (r *rig) confirmAll() {
	r.t.Helper()
	for op := (Op{Kind: VerifyRange, File: RootID, Count: MaxVerifyBytes}); op.File != 0; {
		d := r.compared(op)
		for _, p := range d.Parts {
			if confirmed, err := r.v.Confirm(d.Index, p.File, p.Offset); err != nil || confirmed != (p.Unverified != nil) {
				r.t.Fatalf("confirm %+v: %t, %v", p, confirmed, err)
			}
		}
		op.File, op.Offset = d.Next, d.NextOffset
	}
}

const lostImageBytes = 6 * ExtentBytes // its checksums take more than one block

// lossRig is a replica with one checkpointed image.
type lossRig struct {
	*rig
	mem  *disk.Mem
	opt  Options
	file Attr
}

func newLossRig(t *testing.T, hasPeers bool) *lossRig {
	mem := disk.NewMem(1)
	r := &lossRig{rig: newRig(t, mem.FS()), mem: mem, opt: Options{HasPeers: func() bool { return hasPeers }}}
	r.restart()
	r.file = r.must(in(rootDir, Create, "f"))
	r.fill(7)
	return r
}

func (r *lossRig) fill(value byte) {
	for off := uint64(0); off < lostImageBytes; off += ExtentBytes {
		r.must(on(r.file, Write).data(off, bytes.Repeat([]byte{value}, ExtentBytes)))
	}
	r.checkpoint()
}

func (r *lossRig) restart() {
	_ = r.v.Close()
	r.mem.Crash()
	r.open(r.mem.FS(), r.opt)
	r.v.MarkConsistent(0)
}

func (r *lossRig) paths() (data, sums string) {
	return object.Path(r.file.File), r.v.objects.SumsPath(r.file.File)
}

// replace durably gives a file other content, behind the volume. nil removes it.
func (r *lossRig) replace(path string, content []byte) {
	r.t.Helper()
	fsys := r.mem.FS()
	if content == nil {
		must(r.t, errors.Join(fsys.Remove(path), fsys.SyncDir(object.Dir(r.file.File)), fsys.SyncDir(filepath.Dir(r.v.objects.SumsPath(r.file.File)))))
		return
	}
	file, err := fsys.Open(path, disk.ReadWrite)
	must(r.t, err)
	must(r.t, file.Truncate(0))
	_, err = file.WriteAt(content, 0)
	must(r.t, errors.Join(err, file.Sync(), file.Close()))
}

func (r *lossRig) content(path string) []byte {
	b, err := disk.ReadFile(r.mem.FS(), path)
	must(r.t, err)
	return b
}

// refused returns the error of a read of the second extent, which has to fail for a client and for a resync.
func (r *lossRig) refused(when string) *BadBlock {
	r.t.Helper()
	op := on(r.file, Read).read(ExtentBytes, disk.BlockBytes)
	res, err := r.v.Query(&op)
	bad, is := errors.AsType[*BadBlock](err)
	if !is {
		r.t.Fatalf("%s: a read gives %v, %v", when, res.Data[:min(len(res.Data), 4)], err)
	}
	if err := r.v.ReadObject(r.file.File, ExtentBytes, make([]byte, disk.BlockBytes)); !isBad(err) {
		r.t.Fatalf("%s: a read for another replica gives %v", when, err)
	}
	return bad
}

// Goal: no writer hides that an object has lost its data, with or without its checksums, even on a volume's only replica.
// Method: the object is damaged, a writer creates or extends it, and the replica crashes. Nothing may read the lost range.
func TestLost_NoWriterHidesIt(t *testing.T) {
	const last = lostImageBytes - disk.BlockBytes
	injuries := map[string]func(r *lossRig, object, sums string){
		"removed":      func(r *lossRig, object, _ string) { r.replace(object, nil) },
		"both removed": func(r *lossRig, object, sums string) { r.replace(object, nil); r.replace(sums, nil) },
		"both short": func(r *lossRig, object, sums string) {
			r.replace(object, r.content(object)[:5000])
			r.replace(sums, r.content(sums)[:8])
		},
		"removed with all checksums": func(r *lossRig, data, _ string) {
			r.replace(data, nil)
			must(r.t, errors.Join(r.mem.FS().RemoveAll(object.SumsDir), r.mem.FS().SyncDir(".")))
		},
	}
	writers := map[string]func(r *lossRig){
		"write":         func(r *lossRig) { r.must(on(r.file, Write).data(last, patchless(disk.BlockBytes))) },
		"partial write": func(r *lossRig) { r.must(on(r.file, Write).data(ExtentBytes+9, []byte("part"))) },
		"truncation":    func(r *lossRig) { r.must(on(r.file, SetAttr).set(SetAttrs{Size: new(uint64(last + 9))})) },
		"merge": func(r *lossRig) {
			r.must(snap(Snapshot, "s", r.file))
			r.must(on(r.file, Write).data(last, patchless(disk.BlockBytes)))
			r.must(snap(DeleteSnapshot, "s", r.file))
			r.tidy()
		},
	}
	for injury, injure := range injuries {
		for writer, write := range writers {
			t.Run(injury+"/"+writer, func(t *testing.T) {
				r := newLossRig(t, false)
				object, sums := r.paths()
				injure(r, object, sums)
				r.restart()
				write(r)
				r.refused("after the write")
				r.restart()
				r.refused("after its replay")
				r.checkpoint()
				r.restart()
				r.refused("after a checkpoint")
				must(t, r.v.NoteLoss(r.file.File))
				if lost := r.v.LostObjects(); len(lost) != 1 || lost[0].ID != r.file.File || lost[0].Offset > ExtentBytes {
					t.Errorf("the lost objects are %v", lost)
				}
			})
		}
	}
}

// Goal: an older copy of an object is not served, although it passes the older copy of its checksums.
func TestLost_OlderCopy(t *testing.T) {
	for _, running := range []bool{false, true} {
		t.Run(fmt.Sprint("running ", running), func(t *testing.T) {
			r := newLossRig(t, false)
			r.opt.SummedExtents = 1 // the checksums come from the disk
			r.restart()
			object, sums := r.paths()
			oldObject, oldSums := r.content(object), r.content(sums)
			r.fill(8)
			r.bad(r.file, 4*ExtentBytes, ExtentBytes)
			r.replace(object, oldObject)
			if r.replace(sums, oldSums); !running {
				r.restart()
			}
			r.refused("at first")
			r.v.Tolerate(r.file.File, ExtentBytes)
			r.refused("without another replica")
			r.restart()
			r.refused("after a crash")
		})
	}
}

// Goal: a write to a part of a new block does not expose what an older copy of the object has in the rest of it.
func TestLost_OlderBytesInHole(t *testing.T) {
	r := newLossRig(t, false)
	object, _ := r.paths()
	old := r.content(object)
	r.must(Op{Kind: Deallocate, File: r.file.File, Gen: r.file.Gen, Count: ExtentBytes})
	r.checkpoint()
	r.replace(object, old)
	r.must(on(r.file, Write).data(2, []byte("x")))
	if got := r.ask(on(r.file, Read).read(0, 5)).Data; string(got) != "\x00\x00x\x00\x00" {
		t.Errorf("the block holds %q", got)
	}
}

// Goal: replay does not take an object that a later entry has truncated or removed for lost.
func TestLost_NotInReplay(t *testing.T) {
	for name, op := range map[string]func(Attr) Op{
		"truncated": func(f Attr) Op { return on(f, SetAttr).set(SetAttrs{Size: new(uint64(5000))}) },
		"removed":   func(Attr) Op { return in(rootDir, Remove, "f") },
	} {
		r := newLossRig(t, true)
		r.must(on(r.file, Write).data(3*ExtentBytes+1, []byte("x")))
		r.must(op(r.file))
		must(t, errors.Join(r.v.RemoveDeferred(), r.v.Flush(t.Context())))
		r.restart()
		must(t, r.v.RemoveDeferred())
		if names, _ := r.mem.FS().List(object.LostDir); len(names) > 0 || len(r.v.LostObjects()) > 0 {
			t.Errorf("%s: %v are lost, and %v recorded", name, r.v.LostObjects(), names)
		}
	}
}

// Goal: a block gets no checksum from bytes that nothing vouches for. Method: it is damaged while the replica is down, and
// replay writes a part of it. Only Confirm gives it a checksum again.
func TestLost_UnverifiedAfterReplay(t *testing.T) {
	r := newLossRig(t, true)
	r.must(on(r.file, Write).data(ExtentBytes+9, []byte("part")))
	object, _ := r.paths()
	changed := r.content(object)
	changed[ExtentBytes+100]++
	r.replace(object, changed)
	r.restart()
	r.must(on(r.file, Write).data(ExtentBytes+20, []byte("more")))
	r.verifyAll()
	if bad := r.refused("after replay"); !bad.Unverified() {
		t.Errorf("the error is %v", bad)
	}
	if r.v.Tolerate(r.file.File, ExtentBytes); r.bad(r.file, ExtentBytes, 10) != -1 {
		t.Error("a tolerated block is refused")
	}
	r.checkpoint()
	r.refused("after a checkpoint")
	if r.confirmAll(); r.bad(r.file, ExtentBytes, 10) != -1 {
		t.Error("a confirmed block is refused")
	}
}

// Goal: a comparison writes the checksums again that the next start would lack, if this run still has them. They
// survive a power cut without a checkpoint.
func TestLost_ChecksumsRewritten(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"removed": func([]byte) []byte { return nil },
		"flipped": func(b []byte) []byte { b[object.PageBytes]++; return b },
	} {
		r := newLossRig(t, true)
		_, sums := r.paths()
		r.replace(sums, damage(r.content(sums)))
		rewritten := 0
		for _, p := range r.verifyAll() {
			if p.Rewritten {
				rewritten++
			}
		}
		r.restart()
		if bad := r.bad(r.file, ExtentBytes, ExtentBytes); rewritten != 1 || bad != -1 {
			t.Errorf("%s: %d parts were rewritten, and block %d is bad", name, rewritten, bad)
		}
	}
}

// Goal: a block that was repaired from another replica stays so after a power cut, although no log
// has the repair.
func TestRepairBlock_Durable(t *testing.T) {
	r := newLossRig(t, true)
	data, _ := r.paths()
	good := r.content(data)
	damaged := bytes.Clone(good)
	for off := 0; off < ExtentBytes; off += disk.BlockBytes { // a crash keeps some unsynced blocks
		damaged[off]++
	}
	r.replace(data, damaged)
	if left, err := r.v.RepairFrom(ExtentAt{ID: r.file.File}, good[:ExtentBytes], math.MaxUint64); left != 0 || err != nil {
		t.Fatalf("the repair leaves %d blocks: %v", left, err)
	}
	r.restart()
	if bad := r.bad(r.file, 0, ExtentBytes); bad != -1 {
		t.Errorf("the block at byte %d is damaged again", bad)
	}
}

// Goal: a resync stores the source's checksums, and checks them. A source that cannot tell yet whether a block is damaged
// passes it on as failing, and zeros from an older source stay unverified.
func TestLost_ChecksumsTravel(t *testing.T) {
	resync := func(source *lossRig, transfer func(request *BlockRequest) error) (*lossRig, error) {
		target := &lossRig{rig: &rig{t: t}, mem: disk.NewMem(2), opt: source.opt, file: source.file}
		must(t, MakeEmpty(target.mem.FS(), source.v.Info()))
		v, err := Open(target.mem.FS(), target.opt)
		must(t, err)
		t.Cleanup(func() { _ = v.Close() })
		table, err := source.v.FreezeTable()
		must(t, err)
		received, err := v.ReceiveTable(bytes.NewReader(table.encode()), table.EncodedBytes())
		must(t, err)
		must(t, v.Adopt(t.Context(), received))
		for _, request := range v.PlanFetch(lostImageBytes) {
			err = errors.Join(err, transfer(request))
		}
		target.v = v
		v.MarkConsistent(0)
		return target, err
	}
	checked := func(source *lossRig, inTransit func([]byte)) func(*BlockRequest) error {
		return func(request *BlockRequest) error {
			answer, err := source.v.AnswerCheckedBlocks(request.Encode(nil), nil)
			if err == nil {
				inTransit(answer)
				_, _, err = request.StoreChecked(answer)
			}
			return err
		}
	}
	source := newLossRig(t, true)
	if _, err := resync(source, checked(source, func(b []byte) { b[len(b)-1]++ })); !errors.Is(err, ErrBadAnswer) {
		t.Errorf("bytes that changed in transit: %v", err)
	}
	object, sums := source.paths()
	source.replace(object, nil)
	source.replace(sums, nil)
	source.restart()
	if _, err := resync(source, checked(source, func([]byte) {})); !isBad(err) {
		t.Errorf("a source that has lost the object: %v", err)
	}
	source.open(source.mem.FS(), source.opt) // not consistent
	target, err := resync(source, checked(source, func([]byte) {}))
	if must(t, err); target.refused("from a source that is not consistent").Unverified() {
		t.Error("the lost blocks only lack checksums")
	}
	target, err = resync(source, func(request *BlockRequest) error {
		answer, err := source.v.AnswerBlocks(request.Encode(nil), nil)
		must(t, err)
		_, _, err = request.Store(answer)
		return err
	})
	must(t, err)
	target.refused("from an older source")
}
