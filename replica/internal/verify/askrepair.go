package verify

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/volume"
)

// This file repairs one extent of one replica on request, outside a verification.

var errTooFewReplicas = fmt.Errorf("%w: too few are up to date", errReplicaUnavailable)

// repairResult is the outcome of a vote on one extent, for the node that has asked for it.
type repairResult struct {
	next uint64 // the end of that extent, or 0 if there is none
	// repaired: the node's copy is right, apart from blocks that are known to be bad on all replicas that have voted.
	repaired bool
	// isFinal: all replicas have voted, and the node has what they can provide. Only the leader learns that.
	isFinal bool
}

// askRepair has the leader repair this replica's first extent of an object from byte off on.
func (vf *Verifier) askRepair(ctx context.Context, g *Replica, file volume.FileID, off uint64) (repairResult, error) {
	leader := g.Leader()
	if leader == vf.Self {
		return vf.repairFor(ctx, g, vf.Self, file, off)
	}
	ctx, cancel := context.WithTimeout(ctx, readRepairTimeout)
	defer cancel()
	answer, err := vf.Net.Call(ctx, leader, newCall(g.ID, callRepair), binary.LittleEndian.AppendUint64(appendPlace(nil, file, off), vf.Self))
	if err == nil && len(answer) != 9 {
		err = fmt.Errorf("node %s has answered with %d bytes", vf.Host.NodeName(leader), len(answer))
	}
	if err != nil {
		return repairResult{}, err
	}
	return repairResult{next: binary.LittleEndian.Uint64(answer), repaired: answer[8] == 1}, nil
}

// answerRepair is the leader's side of askRepair.
func (vf *Verifier) answerRepair(ctx context.Context, g *Replica, body, reply []byte) ([]byte, error) {
	word := binary.LittleEndian.Uint64
	res, err := vf.repairFor(ctx, g, word(body[16:]), volume.FileID(word(body)), word(body[8:]))
	return appendBool(binary.LittleEndian.AppendUint64(reply, res.next), res.repaired), err
}

// repairFor compares the first extent of an object from byte off on among the replicas that are up to
// date, and repairs those that know of damage in it. The error is errReplicaUnavailable if the node,
// or every other one, cannot take part in time.
//
// Calls take turns, because Apply waits for one comparison before it starts the next.
func (vf *Verifier) repairFor(ctx context.Context, g *Replica, node uint64, file volume.FileID, off uint64) (res repairResult, err error) {
	if err := g.repairTurn.take(ctx); err != nil {
		return repairResult{}, err
	}
	defer g.repairTurn.release()
	attempt, cancel := context.WithTimeout(ctx, readRepairTimeout)
	defer cancel()
	p := &pass{vf: vf, g: g}
	if res, err = p.repairFor(attempt, node, file, off); err != nil && attempt.Err() != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: no answer within %s", errReplicaUnavailable, readRepairTimeout)
	}
	return res, err
}

func (p *pass) repairFor(ctx context.Context, node uint64, file volume.FileID, off uint64) (res repairResult, err error) {
	g := p.g
	st, _ := g.Status()
	if !st.Leads {
		return repairResult{}, errNotLeader
	}
	members := slices.DeleteFunc(slices.Clone(st.DataNodes()), func(id uint64) bool { return !p.isCurrent(ctx, &st, id) })
	defer g.ResumeWrites()
	for range repairTries {
		if !slices.Contains(members, node) || len(members) < min(2, len(st.DataNodes())) {
			return repairResult{}, errTooFewReplicas
		}
		allVote := len(members) == len(st.DataNodes())
		d, err := p.examine(ctx, members, file, off)
		if err != nil {
			return repairResult{}, err
		} else if d == nil {
			return repairResult{repaired: true, isFinal: allVote}, nil
		}
		if d.what == FoundTable { // that is for a verification to repair
			members = d.good
			continue
		}
		next := d.part.Offset + volume.ExtentBytes
		if isRight := !slices.Contains(d.nodes, node); isRight || d.correct == nil {
			return repairResult{next, isRight, allVote}, nil
		}
		// Replicas that differ with valid checksums are left to a verification, which hears all of them.
		d.copies = filter(d.copies, func(c *extentCopy) bool {
			return c.node == node || slices.Contains(d.nodes, c.node) && isDamaged(&c.part) && !c.mayHoldData(d.correct, d.unknown)
		})
		if d.unknown != nil {
			settled, err := p.repairPartly(ctx, d, true)
			isSettled := slices.Contains(settled, node) // not if the extent has changed since the vote
			return repairResult{next, isSettled, allVote && isSettled}, err
		}
		if err := p.repairExtent(ctx, d); !errors.Is(err, errChanged) {
			return repairResult{next, err == nil, allVote && err == nil}, err
		}
		g.PauseWrites(g.Volume.ImageOf(file))
	}
	return repairResult{}, errKeepsChanging
}
