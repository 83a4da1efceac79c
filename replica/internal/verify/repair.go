package verify

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/text"
	"trinas/replica/volume"
)

// found confirms a difference by a second comparison, reports it, and repairs it if requested.
func (p *pass) found(ctx context.Context, members []uint64, d *difference) error {
	d, err := p.compareAgain(ctx, members, d)
	if err != nil || d == nil {
		return err
	}
	f := Finding{File: d.part.File, Offset: d.part.Offset, Bytes: d.part.Bytes, What: d.what, Detail: d.note, Index: d.index,
		Nodes: p.vf.names(d.nodes), Time: time.Now().UTC()}
	if !p.Table {
		f.Path = text.Name(p.g.Volume.Path(d.part.File))
	}
	p.g.Log.Error("replicas differ", "event", "verify-damage", "path", f.Path, "offset", f.Offset, "bytes", f.Bytes,
		"what", f.What, "detail", f.Detail, "peer", strings.Join(f.Nodes, ","), "repair", p.Repair && d.sum != nil)
	if p.Repair && d.sum != nil {
		if f.Repaired, err = p.repair(ctx, members, d); err != nil {
			return err
		}
	}
	if f.Repaired {
		p.g.Log.Info("replica is repaired", "event", "verify-repaired", "path", f.Path, "offset", f.Offset, "bytes", f.Bytes,
			"peer", strings.Join(f.Nodes, ","))
	}
	p.keep(f)
	if err := p.note(); err != nil {
		return err
	}
	if !f.Repaired && d.sum != nil && slices.Contains(d.nodes, p.vf.Self) {
		return p.handOver(ctx, d.good)
	}
	return nil
}

// keep adds a finding, replacing an earlier one for the same range.
func (p *pass) keep(f Finding) {
	same := func(o Finding) bool { return o.File == f.File && o.Offset == f.Offset && o.Path == f.Path }
	switch i := slices.IndexFunc(p.Findings, same); {
	case i >= 0:
		p.Findings[i] = f
	case len(p.Findings) < maxFindings:
		p.Findings = append(p.Findings, f)
	case !f.Repaired:
		p.More++
	}
}

// handOver passes the leadership to an undamaged replica, because this one would return wrong data
// for the range. It does so once per verification.
func (p *pass) handOver(ctx context.Context, good []uint64) error {
	if p.HandedOn {
		return nil
	}
	p.HandedOn = true
	if err := p.note(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, p.vf.CallTimeout)
	defer cancel()
	if err := p.g.HandOver(ctx, good[0]); err != nil {
		return nil // the verification continues here
	}
	return errNotLeader
}

// repair copies the majority's content to the other replicas, and compares again.
func (p *pass) repair(ctx context.Context, members []uint64, d *difference) (done bool, err error) {
	for range repairTries {
		if d.what == FoundTable {
			err = p.repairTable(ctx, d)
		} else {
			_, err = p.repairExtent(ctx, d)
		}
		if err != nil {
			return false, err
		}
		if d, err = p.compareAgain(ctx, members, d); err != nil || d == nil {
			return err == nil, err
		}
		if d.sum == nil {
			break
		}
	}
	return false, nil
}

// repairExtent proposes the correct bytes for the damaged replicas. If the extent was written to
// meanwhile, the entry changes nothing, and done is false.
func (p *pass) repairExtent(ctx context.Context, d *difference) (done bool, err error) {
	data, err := p.goodBytes(ctx, d)
	if err != nil || data == nil || p.g.DiskBytesLeft() < volume.ExtentBytes {
		return false, err
	}
	var nodes []uint16
	for _, id := range d.nodes {
		nodes = append(nodes, uint16(id))
	}
	_, e, err := p.propose(&volume.Op{Kind: volume.Repair, File: d.part.File, Offset: d.part.Offset, Verifier: d.index,
		Nodes: nodes, Data: bytes.TrimRight(data, "\x00")})
	return err == nil && e == volume.OK, err
}

// goodBytes fetches the extent from a replica of the majority. It returns nil if none still has the
// bytes that were compared.
func (p *pass) goodBytes(ctx context.Context, d *difference) ([]byte, error) {
	place := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, uint64(d.part.File)), d.part.Offset)
	for _, id := range d.good {
		var data []byte
		var err error
		if id == p.vf.Self {
			data, err = p.g.Volume.ReadExtent(d.part.File, d.part.Offset)
		} else {
			data, err = p.vf.Net.Call(ctx, id, newCall(p.g.ID, callBytes), place)
		}
		if ctx.Err() != nil {
			return nil, errNotLeader
		}
		if sum := sha256.Sum256(data); err == nil && bytes.Equal(sum[:], d.sum) {
			return data, nil
		}
	}
	return nil, nil
}

// repairTable makes the replicas with a different table fetch the leader's. If the leader's own
// table differs, it hands over instead.
func (p *pass) repairTable(ctx context.Context, d *difference) error {
	if slices.Contains(d.nodes, p.vf.Self) {
		return p.handOver(ctx, d.good)
	}
	for _, id := range d.nodes {
		if _, err := p.vf.Net.Call(ctx, id, newCall(p.g.ID, callTable)); err != nil && ctx.Err() == nil {
			return fmt.Errorf("%w: node %s: %v", errReplicaUnavailable, p.vf.Host.NodeName(id), err)
		}
	}
	return nil
}
