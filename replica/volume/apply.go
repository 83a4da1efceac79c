package volume

import (
	"errors"
	"fmt"

	"trinas/replica/volume/internal/object"
)

// effects are an entry's changes to objects other than writes. They happen after the table has changed, so
// that no read follows the old table into removed data.
type effects struct {
	remove FileID // RemoveDeferred removes its object; 0: none
	cut    FileID // its object is cut to size; 0: none
	size   uint64
	freed  uint64 // the number of blocks that the cut frees
}

// Apply applies one committed entry. One goroutine calls it, in order of index and without gaps. Empty data
// only advances the index. An operation's own failure is Result.Err. An error means that this replica is
// broken, by a disk error or an undecodable entry: nothing more may be applied, and it must leave service.
// Until the next Checkpoint, only the log makes the change durable.
//
//	decode → a repeated request gets its first reply
//	WRITE:   check → bytes into the object, unless they are written indirectly → table
//	others:  check → table → objects truncated; RemoveDeferred removes them
func (v *Volume) Apply(index, term uint64, data []byte) (Result, error) {
	return v.apply(index, term, data, v.takeIndirectWrite)
}

// apply is Apply. indirect returns the entry's indirect write, if it has one.
func (v *Volume) apply(index, term uint64, data []byte, indirect func(Entry, *Op) (*IndirectWrite, error)) (Result, error) {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.expect(index, term); err != nil {
		return Result{}, err
	}
	defer v.indirectWrites.pass(index)
	if len(data) == 0 {
		v.mu.Lock()
		v.applied, v.term = index, term
		v.mu.Unlock()
		return Result{}, nil
	}
	var r Result
	var d *IndirectWrite
	err := v.op.decodeEntry(data)
	if err == nil {
		d, err = indirect(Entry{index, data}, &v.op)
	}
	if err == nil {
		err = v.applyOp(index, term, &v.op, d, &r)
	}
	v.op.Data, v.op.Fill = nil, nil // the caller may reuse the entry's memory
	if err != nil {
		return Result{}, v.fail(fmt.Errorf("apply entry %d: %w", index, err))
	}
	return r, nil
}

// RemoveDeferred removes the object of a file that the last entry has removed. No client has to wait for
// that, because no handle reaches the file any more. The caller of Apply calls it after replying. Otherwise
// Checkpoint or the next Apply does the work. Errors as with Apply.
func (v *Volume) RemoveDeferred() error {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	return v.tidy()
}

// tidy is RemoveDeferred with applyMu held.
func (v *Volume) tidy() error {
	if err := v.broken(); err != nil {
		return err
	}
	v.objects.SetLayers(len(v.table.order))
	id := v.after.remove
	if id == 0 {
		return nil
	}
	if v.after.remove = 0; v.deferRemoval(id) {
		return nil
	}
	v.comparison.leave(id, 0, MaxFileBytes)
	if err := v.objects.Remove(id); err != nil {
		return v.fail(fmt.Errorf("remove object %s: %w", v.fs.Path(object.Path(id)), err))
	}
	return nil
}

// ApplyConf applies a committed change of the Raft configuration. It advances the index and sets conf in one
// step, so that no checkpoint has one without the other. Errors as with Apply.
func (v *Volume) ApplyConf(index, term uint64, conf []byte) error {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.expect(index, term); err != nil {
		return err
	}
	defer v.indirectWrites.pass(index)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.applied, v.term = index, term
	v.conf = append([]byte(nil), conf...)
	return nil
}

// expect checks that the entry is the next one and that the replica is not broken. It finishes the deferred
// work of the previous entry.
func (v *Volume) expect(index, term uint64) error {
	if err := v.tidy(); err != nil {
		return err
	}
	if index != v.applied+1 || term < v.term {
		return v.fail(fmt.Errorf("entry %d of term %d follows entry %d of term %d: the log has a gap",
			index, term, v.applied, v.term))
	}
	if err := errors.Join(v.withdrawCut(index), v.withdrawStaged(isAbandoned, "another entry")); err != nil {
		return v.fail(err)
	}
	return nil
}

func (v *Volume) applyOp(index, term uint64, op *Op, d *IndirectWrite, r *Result) error {
	if !op.Kind.Mutates() {
		return fmt.Errorf("operation %d is a query and has no place in the log", op.Kind)
	}
	if p := v.replyCache.find(op.ID, index); p != nil {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.replyFromCache(op, p, term, r)
		v.applied, v.term = index, term
		return nil
	}
	switch op.Kind {
	case Write, Deallocate:
		return v.write(index, term, op, d, r)
	case VerifyRange, VerifyTable, VerifyNote, Repair:
		return v.verify(index, term, op, r)
	case FreeLayer, Merge, LocalMerge, FreezeTop:
		return v.collectGarbage(index, term, op, r)
	}
	v.after = effects{}
	v.mu.Lock()
	v.mutate(index, term, op, r)
	v.remember(index, op, r)
	v.applied, v.term = index, term
	v.mu.Unlock()

	if v.after.cut != 0 {
		v.indirectWrites.noteFreed(v.after.cut)
		v.comparison.leave(v.after.cut, v.after.size, MaxFileBytes)
		return v.objects.Truncate(v.after.cut, v.after.size, v.after.freed)
	}
	return nil
}

func (v *Volume) mutate(index, term uint64, op *Op, r *Result) {
	v.table.stamped(op.Time)
	switch op.Kind {
	case SetAttr:
		v.setAttr(index, op, r)
	case Create, MkDir, Symlink, MkNod:
		v.create(index, term, op, r)
	case Remove, RmDir:
		v.remove(op, r)
	case Rename:
		v.rename(op, r)
	case Link:
		v.link(op, r)
	case Activate:
		v.activate(op, r)
	case Deactivate:
		v.deactivate(op, r)
	case Attach:
		v.attach(index, op, r)
	case Snapshot:
		v.snapshot(index, op, r)
	case Rollback:
		v.rollback(index, op, r)
	case DeleteSnapshot:
		v.unsnapshot(op, r)
	case Clone:
		v.clone(index, term, op, r)
	}
}

// Answered reports whether the reply cache has the request. If it were applied again, it would get its first
// reply and change nothing.
func (v *Volume) Answered(id RequestID) bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.replyCache.get(id) != nil
}

// remember keeps the outcome for a retransmission.
func (v *Volume) remember(index uint64, op *Op, r *Result) {
	p := reply{err: r.Err}
	if r.Obj.Known {
		p.file, p.gen = r.Obj.After.File, r.Obj.After.Gen
	}
	if op.Kind == Attach {
		p.file = FileID(r.Verifier)
	}
	v.replyCache.remember(op.ID, op.Node, index, p)
}

// replyFromCache answers a retransmission with the first outcome and the current attributes.
func (v *Volume) replyFromCache(op *Op, p *reply, term uint64, r *Result) {
	r.Err = p.err
	if in, e := v.table.find(p.file, p.gen); e == OK {
		r.Obj = WCC{Known: true, After: in.attr()}
	}
	switch op.Kind {
	case Write:
		if r.Verifier = term; p.err == OK {
			r.Count = uint32(len(op.Data))
		}
	case Attach:
		r.Verifier = uint64(p.file)
	case Create, MkDir, Symlink, MkNod, Remove, RmDir, Rename:
		if in, e := v.table.find(op.File, op.Gen); e == OK {
			r.Dir = WCC{Known: true, After: in.attr()}
		}
	}
	if op.Kind == Rename || op.Kind == Link || op.Kind == Clone {
		if in, e := v.table.find(op.File2, op.Gen2); e == OK {
			r.Dir2 = WCC{Known: true, After: in.attr()}
		}
	}
}
