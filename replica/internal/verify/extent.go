package verify

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"trinas/replica/volume"
)

// This file examines one extent on all replicas: it collects their copies, and has them voted on.

// examine compares the first extent of an object from byte off on. It returns nil if there is none.
// If the extent changes while its copies are collected, it tries again with the image's writes paused.
func (p *pass) examine(ctx context.Context, members []uint64, file volume.FileID, off uint64) (*difference, error) {
	for try := range repairTries {
		c, err := p.compare(ctx, members, &volume.Op{Kind: volume.VerifyRange, File: file, Offset: off, Count: 1})
		if err != nil {
			return nil, err
		}
		right := c.layout()
		if len(right.Parts) == 0 || right.Parts[0].File != file {
			return nil, nil // the file was removed or truncated
		}
		if d := c.judgeLayout(0); d != nil {
			return d, nil
		}
		p.noteRewritten(c, 0)
		if d, err := p.decide(ctx, c, 0, try >= repairTries/2); d != nil || err != nil {
			return d, err
		}
		p.g.PauseWrites(p.g.Volume.ImageOf(file))
	}
	return nil, errKeepsChanging
}

// decide finds the correct content of part i, and the replicas that lack it. It gives checksums to
// the unverified blocks of the others. It returns nil if the extent has changed since the comparison.
// With skipUnstable, a damaged copy that reads differently each time has no vote instead.
func (p *pass) decide(ctx context.Context, c *comparison, i int, skipUnstable bool) (*difference, error) {
	d := &difference{part: c.layout().Parts[i], index: c.index}
	for _, id := range slices.Sorted(maps.Keys(c.by)) {
		d.copies = append(d.copies, &extentCopy{node: id, part: c.by[id].Parts[i]})
	}
	agree := c.agreeOn(i)
	if agree {
		same := make([]byte, volume.ExtentBytes) // the vote needs to know only that the copies are equal
		for _, one := range d.copies {
			one.data = same
		}
	} else if fetched, err := p.fetchCopies(ctx, d, skipUnstable); !fetched {
		return nil, err
	}
	st, _ := p.g.Status()
	switch d.correct, d.unknown = vote(d.copies, len(d.copies) >= len(st.DataNodes())); {
	case agree && d.unknown == nil:
		d.sum = d.part.Sum
	case agree:
		d.correct = nil
	case d.unknown == nil:
		sum := sha256.Sum256(d.correct)
		d.sum = sum[:]
	}
	var notes []string
	for _, one := range d.copies {
		if d.sum != nil && bytes.Equal(one.part.Sum, d.sum) && !isDamaged(&one.part) {
			d.good = append(d.good, one.node)
			if !p.confirm(ctx, one, d.index) && one.part.Suspect {
				return nil, nil // it would still refuse to read them
			}
			continue
		}
		d.nodes = append(d.nodes, one.node)
		switch {
		case one.part.State != volume.PartRead:
			d.what, notes = string(one.part.State), append(notes, one.part.Detail)
		case d.what == "" && bytes.Equal(one.part.Sum, d.sum):
			d.what = FoundChecksums
		case d.what == "":
			d.what = FoundDiffers
		}
	}
	if d.note = strings.Join(notes, "; "); d.sum == nil {
		d.what = FoundNoMajority
	}
	return d, nil
}

// fetchCopies fetches the bytes of each readable copy, once for all copies that are equal. It returns
// false if a replica no longer has the bytes that were compared.
func (p *pass) fetchCopies(ctx context.Context, d *difference, skipUnstable bool) (bool, error) {
	bySum := map[string][]byte{}
	for _, c := range d.copies {
		if c.part.Sum == nil {
			continue
		}
		if c.data = bySum[string(c.part.Sum)]; c.data != nil {
			continue
		}
		var err error
		if c.node == p.vf.Self {
			c.data, err = p.g.Volume.ReadExtent(d.part.File, d.part.Offset)
		} else {
			c.data, err = p.vf.Net.Call(ctx, c.node, newCall(p.g.ID, callBytes), appendPlace(nil, d.part.File, d.part.Offset))
		}
		if ctx.Err() != nil {
			return false, errNotLeader
		}
		if sum := sha256.Sum256(c.data); err != nil || len(c.data) != volume.ExtentBytes || !bytes.Equal(sum[:], c.part.Sum) {
			if !skipUnstable || !isDamaged(&c.part) {
				return false, nil
			}
			c.data = nil
		}
		bySum[string(c.part.Sum)] = c.data
	}
	return true, nil
}

func appendPlace(b []byte, file volume.FileID, off uint64) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, uint64(file)), off)
}

// confirm tells a replica that its unverified blocks were right at the entry at index. It returns
// false if they stay unverified.
func (p *pass) confirm(ctx context.Context, c *extentCopy, index uint64) bool {
	switch {
	case c.part.Unverified == nil:
		return true
	case c.node == p.vf.Self:
		return p.g.confirm(index, c.part.File, c.part.Offset)
	}
	body := binary.LittleEndian.AppendUint64(appendPlace(nil, c.part.File, c.part.Offset), index)
	answer, err := p.vf.Net.Call(ctx, c.node, newCall(p.g.ID, callConfirm), body)
	return err == nil && bytes.Equal(answer, appendBool(nil, true))
}

func (g *Replica) confirm(index uint64, file volume.FileID, off uint64) bool {
	confirmed, err := g.Volume.Confirm(index, file, off)
	if err != nil {
		g.Fail(err)
	}
	return confirmed
}

func appendBool(b []byte, value bool) []byte {
	if value {
		return append(b, 1)
	}
	return append(b, 0)
}
