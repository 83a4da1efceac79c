package verify

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

// This file checks the leader's data against the other replicas, before a merge or a resync copies it. They compare their
// stored checksums, and vote on an extent in which those differ.

// mergeCheckTimeout is short, because a guest's writes may be held for the merge. A replica that is late still keeps its
// own blocks when it applies the merge.
const mergeCheckTimeout = 500 * time.Millisecond

// CrossCheck is group.Config.CrossCheck.
func (vf *Verifier) CrossCheck(ctx context.Context, g *Replica, extents []volume.ExtentAt, resyncing uint64) (group.CrossCheck, error) {
	var result group.CrossCheck
	for _, at := range vf.extentsInDoubt(ctx, g, extents, resyncing) {
		if err := vf.arbitrate(ctx, g, at, resyncing, &result); err != nil {
			return result, err
		}
	}
	return result, nil
}

// extentsInDoubt returns the extents that another replica has differently, unless a majority agrees with this one. It
// waits only for that majority. Replicas that are behind, or run release 0.7.0 or older, have no say.
func (vf *Verifier) extentsInDoubt(ctx context.Context, g *Replica, extents []volume.ExtentAt, resyncing uint64) (inDoubt []volume.ExtentAt) {
	st, _ := g.Status()
	peers := slices.DeleteFunc(slices.Clone(st.DataNodes()), func(id uint64) bool {
		return id == vf.Self || id == resyncing || !canCompare(st.Members[id])
	})
	if len(peers) == 0 {
		return nil
	}
	list, index, err := g.Volume.ListChecksums(extents)
	if err != nil {
		return nil // the caller's own read meets a failing disk
	}
	timeout := mergeCheckTimeout
	if resyncing != 0 {
		timeout = readRepairTimeout
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	g.TellCommits()
	answers := make(chan []byte, len(peers))
	for _, id := range peers {
		asking.Go(func() {
			answer, _ := vf.Net.Call(ctx, id, binary.LittleEndian.AppendUint64(newCall(g.ID, callSums), index), list)
			answers <- answer
		})
	}
	needed, agreeing, doubted := len(st.DataNodes())/2, make([]int, len(extents)), make([]bool, len(extents))
	for left := len(peers); left > 0 && slices.Min(agreeing) < needed; left-- {
		answer := <-answers
		for i := range min(len(answer), len(extents)) {
			switch volume.Agreement(answer[i]) {
			case volume.Agrees:
				agreeing[i]++
			case volume.Disagrees:
				doubted[i] = true
			case volume.ChangedSince: // that makes a merge's step void
				doubted[i] = doubted[i] || resyncing != 0
			}
		}
	}
	for i, at := range extents {
		if doubted[i] && agreeing[i] < needed {
			inDoubt = append(inDoubt, at)
		}
	}
	return inDoubt
}

// answerSums is the other replica's side of extentsInDoubt.
func (g *Replica) answerSums(ctx context.Context, index uint64, list, reply []byte) ([]byte, error) {
	if err := awaitEntry(ctx, index, g.AwaitApplied); err != nil {
		return nil, err
	}
	return g.Volume.CompareChecksums(list, reply)
}

// arbitrate has an extent voted on. It repairs the minority, or else reports the blocks and adds them to the disputes.
func (vf *Verifier) arbitrate(ctx context.Context, g *Replica, at volume.ExtentAt, resyncing uint64, result *group.CrossCheck) error {
	if err := g.repairTurn.take(ctx); err != nil {
		return err
	}
	defer g.repairTurn.release()
	defer g.ResumeWrites()
	ctx, cancel := context.WithTimeout(ctx, readRepairTimeout)
	defer cancel()
	p := &pass{vf: vf, g: g}
	st, _ := g.Status()
	members := slices.DeleteFunc(slices.Clone(st.DataNodes()), func(id uint64) bool { return id == resyncing || !p.isCurrent(ctx, &st, id) })
	if len(members) < 2 {
		return errTooFewReplicas
	}
	d, err := p.examine(ctx, members, at.ID, at.Offset)
	if err != nil || d == nil || d.part.Offset != at.Offset {
		return err
	}
	disputes := d.disputes()
	if len(disputes) == 0 {
		return nil
	}
	if d.sum != nil {
		switch err := p.repairExtent(ctx, d); {
		case err == nil:
			result.Repaired = true
			g.Log.Info("replica is repaired", "event", "verify-repaired", "path", g.Volume.Path(at.ID), "offset", at.Offset)
			return nil
		case errors.Is(err, errNotLeader):
			return err
		}
	}
	result.Disputes = append(result.Disputes, disputes...)
	if g.disputed.add(d.part) {
		d.note = joinNotes(d.note, "each replica keeps its own copy")
		p.report(d, false)
	}
	return nil
}

// disputes returns the blocks that pass their checksums with different bytes.
func (d *difference) disputes() (all []volume.Dispute) {
	for n := range extentBlocks {
		one := volume.Dispute{At: volume.ExtentAt{ID: d.part.File, Offset: d.part.Offset}, Block: uint(n)}
		for _, c := range d.copies {
			if c.state(n) == passing && !slices.ContainsFunc(one.Copies, func(known []byte) bool { return bytes.Equal(known, c.block(n)) }) {
				one.Copies = append(one.Copies, c.block(n))
			}
		}
		if len(one.Copies) > 1 {
			all = append(all, one)
		}
	}
	return all
}

// disputedExtents remembers what a leader has reported, because a merge that waits meets its extent again and again.
type disputedExtents struct {
	mu         sync.Mutex
	reported   []place // at most maxFindings
	unverified bool    // no verification has begun since the last one was added
}

// add returns false if the extent needs no further report.
func (s *disputedExtents) add(part volume.Part) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := place{part.File, part.Offset}
	if slices.Contains(s.reported, at) {
		return false
	}
	s.reported, s.unverified = append(s.reported[max(0, len(s.reported)+1-maxFindings):], at), true
	return true
}

// takeUnverified reports, once, that a verification should begin. Only its findings are stored, and shown by health.
func (s *disputedExtents) takeUnverified() (due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	due, s.unverified = s.unverified, false
	return due
}
