package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/disk"
)

// Segments are freed in order. So a group that cannot compact, because its replica is out of service,
// would keep all that the other groups write from then on. Park moves such a group's entries to a log of
// their own, and Unpark brings them back. Meanwhile this log keeps the group's term, vote and last index,
// but no entry. A release that knows no parking takes that for a damaged replica.
//
//	a crash                                leaves                          and Unpark
//	before the parked log has its name     the whole group here            finds nothing to do
//	before the group is emptied here       both, with the same entries     copies them, or drops the parked log
//	while Unpark copies                    a part of the entries here      starts again
//	after the parked log has lost its name the whole group here            finds nothing to do

const (
	parkedDir      = "parked"
	copyBatchBytes = 4 << 20
)

func parkedName(id uint64) string { return fmt.Sprintf("%s/%016x", parkedDir, id) }

// temporaryName is the name of a parked log while it is written or removed.
func temporaryName(id uint64) string { return parkedName(id) + ".new" }

// Park moves the entries of a group out of this log, and returns once that is durable. Nothing may use
// the group from now until Unpark or DropParked has succeeded.
func (l *Log) Park(id uint64) error {
	if err := l.Unpark(id); err != nil { // finishes an earlier attempt
		return err
	}
	g := l.Group(id)
	l.hasParked.Store(true)
	if err := l.writeParked(g); err != nil {
		return errors.Join(fmt.Errorf("park the log entries in %s: %w", l.fs.Path(parkedName(id)), err), l.fs.RemoveAll(temporaryName(id)))
	}
	last, _ := g.LastIndex()
	term, err := g.Term(last)
	if err != nil {
		return err
	}
	return l.await(item{op: opReset, group: g, index: last, term: term})
}

func (l *Log) writeParked(g *Group) error {
	temp := temporaryName(g.id)
	if err := l.fs.RemoveAll(temp); err != nil {
		return err
	}
	segmentBytes := min(l.opt.SegmentBytes, (2*g.Bytes()+minSegmentBytes)&^(disk.BlockBytes-1))
	parked, err := Open(l.fs.Sub(temp), Options{ID: l.id, SegmentBytes: segmentBytes, failsWhenFull: true}, nil)
	if err != nil {
		return err
	}
	if err := errors.Join(copyGroup(parked.Group(g.id), g), parked.Close()); err != nil {
		return err
	}
	if err := l.fs.Rename(temp, parkedName(g.id)); err != nil {
		return err
	}
	return errors.Join(l.fs.SyncDir(parkedDir), l.fs.SyncDir("."))
}

// Unpark brings a group's parked entries back, if it has any, and returns once that is durable. Call it
// before a group is used. It returns ErrDamaged if they cannot be read.
func (l *Log) Unpark(id uint64) error {
	parked, err := l.OpenParked(id)
	if parked != nil {
		if err = l.checkSpace(parked.Bytes()); err == nil {
			err = copyGroup(l.Group(id), parked.Group(id))
		}
		_ = parked.Close() // it was only read
	}
	if err != nil {
		return fmt.Errorf("take back the log entries in %s: %w", l.fs.Path(parkedName(id)), err)
	}
	return l.DropParked(id)
}

// OpenParked opens the log that has a group's parked entries. It returns nil if this log has the whole
// group.
func (l *Log) OpenParked(id uint64) (*Log, error) {
	if !l.hasParked.Load() {
		return nil, nil
	}
	if _, err := l.fs.Stat(parkedName(id)); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	parked, err := Open(l.fs.Sub(parkedName(id)), Options{SegmentBytes: minSegmentBytes, failsWhenFull: true}, nil)
	if err != nil || parked.id == l.id && l.Group(id).standsFor(parked.Group(id)) {
		return parked, err
	}
	if _ = parked.Close(); l.Group(id).isIncomplete() { // an earlier Unpark was interrupted
		return nil, ErrDamaged
	}
	return nil, nil
}

// standsFor reports whether g is what Park or an interrupted Unpark has left of parked. Otherwise g is
// complete, or an older release has rebuilt the replica.
func (g *Group) standsFor(parked *Group) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.hard.term == parked.hard.term && g.hard.vote == parked.hard.vote && g.last() <= parked.last() &&
		(g.base == parked.base || g.base == parked.last())
}

// isIncomplete reports whether the group's log ends before its commit index.
func (g *Group) isIncomplete() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.hard.commit > g.last()
}

// checkSpace returns ENOSPC unless the log can take that many bytes. An append would wait instead.
func (l *Log) checkSpace(bytes int64) error {
	if s, err := l.fs.Space(); err == nil && s.FreeBytes+uint64(l.UnusedBytes()) < uint64(bytes+l.opt.SegmentBytes) {
		return syscall.ENOSPC
	}
	return nil
}

// DropParked durably deletes a group's parked entries, if it has any.
func (l *Log) DropParked(id uint64) error {
	if !l.hasParked.Load() {
		return nil
	}
	err := l.fs.RemoveAll(temporaryName(id))
	if err == nil {
		err = l.fs.Rename(parkedName(id), temporaryName(id))
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) { // an earlier run may not have synced the rename
		err = l.fs.SyncDir(parkedDir)
	}
	if err == nil {
		err = l.fs.RemoveAll(temporaryName(id))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", l.fs.Path(parkedName(id)), err)
	}
	return nil
}

// copyGroup durably replaces the entries and the hard state of to with those of from, which nothing else
// uses. Indirect entries stay indirect.
func copyGroup(to, from *Group) error {
	from.mu.Lock()
	base, term, hard := from.base, from.baseTerm, from.hard
	refs := slices.Clone(from.refs[base+1-from.first:])
	from.mu.Unlock()
	if err := to.log.await(item{op: opReset, group: to, index: base, term: term}); err != nil {
		return err
	}
	for next := base + 1; len(refs) > 0; {
		n := 0
		for size := 0; n < len(refs) && size < copyBatchBytes; n++ {
			size += slotBytes + refs[n].size()
		}
		entries := make([]*raftpb.Entry, n)
		if err := from.log.read(next, refs[:n], entries); err != nil {
			return err
		}
		if err := to.log.await(item{op: opAppend, group: to, entries: entries, copied: refs[:n]}); err != nil {
			return err
		}
		next, refs = next+uint64(n), refs[n:]
	}
	hard.commit = max(hard.commit, base)
	return to.log.await(item{op: opAppend, group: to, hasHard: true, hard: hard, sync: true})
}

// await queues an item, and returns once it is durable.
func (l *Log) await(it item) error {
	done := make(chan error, 1)
	it.done = func(err error) { done <- err }
	l.enqueue(it)
	return <-done
}
