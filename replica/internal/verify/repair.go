package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"trinas/replica/internal/lead"
	"trinas/replica/text"
	"trinas/replica/volume"
)

var (
	errChanged       = errors.New("the extent has changed since it was compared")
	errKeepsChanging = fmt.Errorf("%w: an extent changes while it is compared", errReplicaUnavailable)
	errCannotRepair  = errors.New("it is not repaired")
)

// check looks at the extents of a comparison, reports the damaged ones, and repairs them if requested.
func (p *pass) check(ctx context.Context, members []uint64, c *comparison) error {
	for i, part := range c.layout().Parts {
		if c.judgeLayout(i) != nil {
			return p.found(ctx, members, part)
		}
		if p.noteRewritten(c, i); c.isIntact(i) {
			continue
		}
		if c.agreeOn(i) { // some blocks only lack checksums
			if d, err := p.decide(ctx, c, i, false); err == nil && d != nil && len(d.nodes) == 0 {
				continue
			}
		}
		if err := p.found(ctx, members, part); err != nil {
			return err
		}
	}
	return nil
}

// noteRewritten reports the replicas that have written the checksums of part i again.
func (p *pass) noteRewritten(c *comparison, i int) {
	var nodes []uint64
	for _, id := range slices.Sorted(maps.Keys(c.by)) {
		if c.by[id].Parts[i].Rewritten {
			nodes = append(nodes, id)
		}
	}
	if len(nodes) == 0 {
		return
	}
	f := p.report(&difference{part: c.layout().Parts[i], index: c.index, nodes: nodes, what: FoundChecksums,
		note: "the checksum file was damaged, and was written again from memory"}, true)
	if f.Repaired = true; p.progress != nil {
		p.keep(f)
	}
}

// report writes a difference to the journal, and returns it as a finding.
func (p *pass) report(d *difference, repair bool) Finding {
	f := Finding{File: d.part.File, Offset: d.part.Offset, Bytes: d.part.Bytes, What: d.what, Detail: d.note, Index: d.index,
		Nodes: p.vf.names(d.nodes), Time: time.Now().UTC()}
	if p.progress == nil || !p.Table {
		f.Path = text.Name(p.g.Volume.Path(d.part.File))
	}
	p.g.Log.Error("replicas differ", "event", "verify-damage", "path", f.Path, "offset", f.Offset, "bytes", f.Bytes,
		"what", f.What, "detail", f.Detail, "peer", strings.Join(f.Nodes, ","), "repair", repair)
	return f
}

// found confirms a difference by a second comparison, reports it, and repairs it if requested.
func (p *pass) found(ctx context.Context, members []uint64, part volume.Part) error {
	defer p.g.ResumeWrites()
	d, err := p.compareAgain(ctx, members, part)
	if err != nil || d == nil {
		return err
	}
	if st, _ := p.g.Status(); d.sum == nil && len(members) < len(st.DataNodes()) && d.onlyLacksChecksums() {
		return nil // the replica that is left out may confirm them
	}
	onlyBadBlocks := false
	if d.unknown != nil && d.correct != nil {
		settled, err := p.repairPartly(ctx, d, p.Repair)
		onlyBadBlocks = len(settled) == len(d.copies)
		// A layer that clones share keeps the blocks that all of them have overwritten.
		if err != nil || onlyBadBlocks && !p.g.Volume.ShowsBadBlocks(volume.ExtentAt{ID: d.part.File, Offset: d.part.Offset}) {
			return err
		}
	}
	f := p.report(d, p.Repair && d.sum != nil)
	f.BadBlocks = onlyBadBlocks
	if p.Repair && d.sum != nil {
		if err = p.repair(ctx, members, d, &f); err != nil {
			return err
		}
	}
	if f.Repaired {
		p.g.Log.Info("replica is repaired", "event", "verify-repaired", "path", f.Path, "offset", f.Offset, "bytes", f.Bytes,
			"detail", f.Detail, "peer", strings.Join(f.Nodes, ","))
	}
	p.keep(f)
	if err := p.note(ctx); err != nil {
		return err
	}
	if !f.Repaired && len(d.good) > 0 && slices.Contains(d.nodes, p.vf.Self) {
		return p.handOver(ctx, d.good)
	}
	return nil
}

// onlyLacksChecksums reports whether all copies of an extent are equal, and none is known to be damaged.
func (d *difference) onlyLacksChecksums() bool {
	return len(d.copies) > 0 && !slices.ContainsFunc(d.copies, func(c *extentCopy) bool {
		return isDamaged(&c.part) || !bytes.Equal(c.part.Sum, d.part.Sum)
	})
}

// handOver passes the leadership to an undamaged replica, because this one would return wrong data
// for the range. It does so once per verification.
func (p *pass) handOver(ctx context.Context, good []uint64) error {
	if p.HandedOn {
		return nil
	}
	p.HandedOn = true
	if err := p.note(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, p.vf.CallTimeout)
	defer cancel()
	if err := p.g.HandOverFor(ctx, good[0], lead.DamagedReplica); err != nil {
		return nil // the verification continues here
	}
	return errNotLeader
}

// repair copies the correct content to the other replicas, compares again, and notes the outcome in f.
func (p *pass) repair(ctx context.Context, members []uint64, d *difference, f *Finding) (err error) {
	for range repairTries {
		if d.what == FoundTable {
			err = p.repairTable(ctx, d)
		} else {
			err = p.repairExtent(ctx, d)
			f.Detail = d.note
		}
		switch {
		case errors.Is(err, errChanged):
			p.g.PauseWrites(p.g.Volume.ImageOf(d.part.File))
		case errors.Is(err, errCannotRepair):
			f.Detail = joinNotes(d.note, err.Error())
			return nil
		case err != nil:
			return err
		}
		if d, err = p.compareAgain(ctx, members, d.part); err != nil || d == nil || d.sum == nil {
			f.Repaired = err == nil && d == nil
			return err
		}
	}
	return nil
}

// repairExtent proposes the correct bytes for the damaged ones among d.copies, after it has kept
// those that could be right. It returns errChanged if the extent was written to meanwhile.
func (p *pass) repairExtent(ctx context.Context, d *difference) error {
	if p.g.DiskBytesLeft() < volume.ExtentBytes {
		return fmt.Errorf("%w: the primary's disk is full: free some space, and verify again", errCannotRepair)
	}
	kept, err := p.keepReplaced(ctx, d)
	if errors.Is(err, errNotLeader) {
		return errNotLeader
	} else if err != nil {
		return fmt.Errorf("%w: %w", errCannotRepair, err)
	}
	if d.note = joinNotes(d.note, kept); kept != "" && p.progress == nil { // a verification reports it as a finding
		p.report(d, true)
	}
	var nodes []uint16
	for _, c := range d.copies {
		if slices.Contains(d.nodes, c.node) {
			nodes = append(nodes, uint16(c.node))
		}
	}
	_, e, err := p.propose(ctx, &volume.Op{Kind: volume.Repair, File: d.part.File, Offset: d.part.Offset, Verifier: d.index,
		Nodes: nodes, Data: bytes.TrimRight(d.correct, "\x00")})
	if err == nil && e != volume.OK {
		return errChanged
	}
	return err
}

func joinNotes(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + "; " + b
}

// repairTable makes the replicas with a different table fetch the leader's. If the leader's own
// table differs, it hands over instead.
func (p *pass) repairTable(ctx context.Context, d *difference) error {
	if slices.Contains(d.nodes, p.vf.Self) {
		return p.handOver(ctx, d.good)
	}
	for _, id := range d.nodes {
		if _, err := p.vf.Net.Call(ctx, id, newCall(p.g.ID, callTable)); err != nil && ctx.Err() == nil {
			return p.failureOf(id, err)
		}
	}
	return nil
}
