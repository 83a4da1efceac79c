package verify

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"trinas/replica/volume"
)

// This file handles blocks of which no reachable replica has a good copy. The rest of their extent is
// repaired around them, and each replica tries again from time to time.

// partlyBytes is the length of the arguments of callPartly.
const partlyBytes = 3*8 + 1 + extentBlocks/8 + volume.ExtentBytes

func encodePartly(r volume.PartialRepair) []byte {
	head := appendBool(binary.LittleEndian.AppendUint64(appendPlace(nil, r.At.ID, r.At.Offset), r.Index), r.Rewrite)
	return slices.Concat(head, r.Unknown, r.Data)
}

func decodePartly(b []byte) volume.PartialRepair {
	word := binary.LittleEndian.Uint64
	return volume.PartialRepair{At: volume.ExtentAt{ID: volume.FileID(word(b)), Offset: word(b[8:])}, Index: word(b[16:]),
		Rewrite: b[24] == 1, Unknown: b[25:][:extentBlocks/8], Data: b[25+extentBlocks/8:]}
}

// repairPartly tells the replicas in d.copies the outcome of a vote that has left blocks undecided. With
// rewrite, they repair the other blocks. It returns the nodes on which only bad blocks are left. Nodes
// up to release 0.4.0 do not know the call, and keep their damage.
func (p *pass) repairPartly(ctx context.Context, d *difference, rewrite bool) (settled []uint64, err error) {
	if rewrite {
		kept, err := p.keepReplaced(ctx, d)
		if errors.Is(err, errNotLeader) {
			return nil, errNotLeader
		}
		if d.note, rewrite = joinNotes(d.note, kept), err == nil; kept != "" && p.progress == nil {
			p.report(d, true)
		}
	}
	r := volume.PartialRepair{At: volume.ExtentAt{ID: d.part.File, Offset: d.part.Offset}, Index: d.index,
		Data: d.correct, Unknown: d.unknown, Rewrite: rewrite}
	for _, c := range d.copies {
		if p.repairPartlyOn(ctx, c.node, r) {
			settled = append(settled, c.node)
		}
	}
	return settled, nil
}

func (p *pass) repairPartlyOn(ctx context.Context, node uint64, r volume.PartialRepair) (settled bool) {
	if node == p.vf.Self {
		return p.g.repairPartly(r)
	}
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	answer, err := p.vf.Net.Call(ctx, node, newCall(p.g.ID, callPartly), encodePartly(r))
	return err == nil && bytes.Equal(answer, appendBool(nil, true))
}

func (g *Replica) repairPartly(r volume.PartialRepair) (settled bool) {
	settled, err := g.Volume.RepairPartly(r)
	if err != nil {
		_ = g.failUnlessUnsettled(err) // the leader learns it from the answer
	}
	return settled
}

// The pause between two attempts at an extent doubles each time, up to retryBadMost. It starts again
// when another replica connects.
const retryBadMost = time.Hour

// startBadRepair starts the repair of a replica's bad blocks, unless there are none or it is running.
func (vf *Verifier) startBadRepair(ctx context.Context, g *Replica) {
	if len(g.Volume.BadExtents()) == 0 || !g.repairsBad.CompareAndSwap(false, true) {
		return
	}
	vf.Host.Go(func() {
		defer g.repairsBad.Store(false)
		vf.repairBad(ctx, g)
	})
}

// repairBad returns when the replica has no bad blocks, or has left service.
func (vf *Verifier) repairBad(ctx context.Context, g *Replica) {
	type retry struct {
		due   time.Time
		pause time.Duration
	}
	p, retries := &pass{vf: vf, g: g}, map[volume.ExtentAt]retry{}
	var connections []uint64
	for extents := g.Volume.BadExtents(); len(extents) > 0; extents = g.Volume.BadExtents() {
		earlier := retries
		if now := vf.connections(g); !slices.Equal(now, connections) {
			connections, earlier = now, nil
		}
		retries = map[volume.ExtentAt]retry{}
		for _, at := range extents {
			r := earlier[at]
			if !time.Now().Before(r.due) {
				if vf.retryBad(ctx, g, at) != nil || p.pace.Wait(ctx, volume.ExtentBytes, p.bytesPerSecond()) != nil {
					return
				}
				r.pause = min(max(2*r.pause, pollEvery), retryBadMost)
				r.due = time.Now().Add(r.pause)
			}
			retries[at] = r
		}
		if vf.idle(ctx, g) != nil {
			return
		}
	}
}

// connections returns numbers that change when the leader does, or another replica reconnects.
func (vf *Verifier) connections(g *Replica) []uint64 {
	numbers := []uint64{g.Term()}
	for _, id := range g.Voters().All() {
		if id != vf.Self && vf.Net.Connected(id) {
			numbers = append(numbers, id, vf.Host.Connection(id))
		}
	}
	return numbers
}

// retryBad makes one attempt to repair an extent's bad blocks.
func (vf *Verifier) retryBad(ctx context.Context, g *Replica, at volume.ExtentAt) error {
	done, err := vf.repairByChecksum(ctx, g, at.ID, at.Offset)
	if err != nil {
		return err
	}
	if !done {
		_, _, err = vf.askRepair(ctx, g, at.ID, at.Offset)
	}
	// A secondary may have yet to apply the repair.
	if _, err := g.Volume.Recheck(at.ID, at.Offset, g.Leads() && (err == nil || errors.Is(err, errTooFewReplicas))); err != nil {
		return g.failUnlessUnsettled(err)
	}
	if done {
		g.Log.Info("replica is repaired", "event", "verify-repaired", "path", g.Volume.Path(at.ID), "offset", at.Offset, "peer", vf.Host.NodeName(vf.Self))
	}
	return nil
}
