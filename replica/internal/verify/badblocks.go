package verify

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"trinas/replica/volume"
)

// This file handles blocks of which no reachable replica has a good copy. The rest of their extent is
// repaired around them, and each replica tries again from time to time (queue.go).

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
