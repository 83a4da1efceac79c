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

// askRepair has the leader repair this replica's first extent of an object from byte off on. next is
// the end of that extent, or 0 if there is none.
func (vf *Verifier) askRepair(ctx context.Context, g *Replica, file volume.FileID, off uint64) (next uint64, repaired bool, err error) {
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
		return 0, false, err
	}
	return binary.LittleEndian.Uint64(answer), answer[8] == 1, nil
}

// answerRepair is the leader's side of askRepair.
func (vf *Verifier) answerRepair(ctx context.Context, g *Replica, body, reply []byte) ([]byte, error) {
	word := binary.LittleEndian.Uint64
	next, repaired, err := vf.repairFor(ctx, g, word(body[16:]), volume.FileID(word(body)), word(body[8:]))
	return appendBool(binary.LittleEndian.AppendUint64(reply, next), repaired), err
}

// repairFor compares the first extent of an object from byte off on among the replicas that are up to
// date, and repairs those that know of damage in it. next is the end of that extent, or 0 if there is
// none. repaired reports that the node's copy is right, apart from blocks that are known to be bad on
// all those replicas. The error is errReplicaUnavailable if that node, or every other one, cannot take
// part in time.
//
// Calls take turns, because Apply waits for one comparison before it starts the next.
func (vf *Verifier) repairFor(ctx context.Context, g *Replica, node uint64, file volume.FileID, off uint64) (next uint64, repaired bool, err error) {
	if err := g.repairTurn.take(ctx); err != nil {
		return 0, false, err
	}
	defer g.repairTurn.release()
	attempt, cancel := context.WithTimeout(ctx, readRepairTimeout)
	defer cancel()
	p := &pass{vf: vf, g: g}
	if next, repaired, err = p.repairFor(attempt, node, file, off); err != nil && attempt.Err() != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: no answer within %s", errReplicaUnavailable, readRepairTimeout)
	}
	return next, repaired, err
}

func (p *pass) repairFor(ctx context.Context, node uint64, file volume.FileID, off uint64) (next uint64, repaired bool, err error) {
	g := p.g
	st, _ := g.Status()
	if !st.Leads {
		return 0, false, errNotLeader
	}
	members := slices.DeleteFunc(slices.Clone(st.DataNodes()), func(id uint64) bool { return !p.isCurrent(ctx, &st, id) })
	defer g.ResumeWrites()
	for range repairTries {
		if !slices.Contains(members, node) || len(members) < min(2, len(st.DataNodes())) {
			return 0, false, errTooFewReplicas
		}
		d, err := p.examine(ctx, members, file, off)
		if err != nil || d == nil {
			return 0, err == nil, err
		}
		if d.what == FoundTable { // that is for a verification to repair
			members = d.good
			continue
		}
		next = d.part.Offset + volume.ExtentBytes
		if isRight := !slices.Contains(d.nodes, node); isRight || d.correct == nil {
			return next, isRight, nil
		}
		// Replicas that differ with valid checksums are left to a verification, which hears all of them.
		d.copies = filter(d.copies, func(c *extentCopy) bool {
			return c.node == node || slices.Contains(d.nodes, c.node) && isDamaged(&c.part) && !c.mayHoldData(d.correct, d.unknown)
		})
		if d.unknown != nil {
			settled, err := p.repairPartly(ctx, d, true)
			return next, slices.Contains(settled, node), err
		}
		if err := p.repairExtent(ctx, d); !errors.Is(err, errChanged) {
			return next, err == nil, err
		}
		g.PauseWrites(g.Volume.ImageOf(file))
	}
	return 0, false, errKeepsChanging
}
