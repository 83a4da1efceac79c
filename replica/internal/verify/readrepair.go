package verify

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

// This file is read repair. When the leader reads a block that fails its checksum
// (volume.BadBlock), for a client or a resync, it first fetches the correct bytes from another
// replica and stores them. The checksum identifies the correct bytes, so one other replica is
// enough, at any log index.
//
// If no replica has bytes that match, then the checksum itself is damaged, or the block was partly
// overwritten after the damage. The extent then gets the majority's content.
//
// A hand-over would also answer the read. But all of the volume's clients would wait, and the
// damage would stay.

const (
	readRepairTimeout = 3 * time.Second // how long a read waits for correct bytes before it fails
	majorityFromTry   = 4               // the checksum is doubted only from this try on: a replica may lag
)

// RepairBlock returns once the block has its correct content again. It returns bad if no replica
// has provided that in time. Any other error means that the outcome is unknown.
func (vf *Verifier) RepairBlock(until context.Context, g *Replica, bad *volume.BadBlock) error {
	ctx, cancel := context.WithTimeout(until, readRepairTimeout)
	defer cancel()
	log := g.Log.With("path", g.Volume.Path(bad.File), "offset", bad.Offset, "peer", vf.Host.NodeName(vf.Self))
	log.Error("damaged bytes were read, and not returned to the client", "event", "verify-damage", "what", "checksum", "detail", bad.Error(), "repair", true)
	off := bad.Offset - bad.Offset%volume.ExtentBytes
	for try := 0; ctx.Err() == nil; try++ {
		done, err := vf.repairByChecksum(ctx, g, bad.File, off)
		if err == nil && !done && try >= majorityFromTry {
			done, err = vf.repairByMajority(ctx, g, bad.File, off)
		}
		if done {
			log.Info("replica is repaired", "event", "verify-repaired")
			return nil
		}
		if err == nil {
			err = vf.Host.Backoff(ctx, try)
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	if err := until.Err(); err != nil {
		return err
	}
	log.Error("no replica has the right bytes", "event", "read-refused", "detail", bad.Error())
	return bad
}

// repairByChecksum asks the other replicas for the extent, until all its bad blocks are repaired.
func (vf *Verifier) repairByChecksum(ctx context.Context, g *Replica, file volume.FileID, off uint64) (done bool, err error) {
	place := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, uint64(file)), off)
	st, _ := g.Status()
	for _, id := range st.Keepers {
		if id == vf.Self || !vf.Net.Connected(id) {
			continue
		}
		extent, err := vf.Net.Call(ctx, id, newCall(g.ID, callBytes), place)
		if err != nil {
			continue
		}
		left, err := g.Volume.RepairBlock(file, off, extent)
		vf.Net.Free(extent)
		if err != nil {
			if !errors.Is(err, volume.ErrUnsettled) {
				g.Fail(err)
			}
			return false, group.ErrNotPrimary
		}
		if left == 0 {
			return true, nil
		}
	}
	return false, nil
}

// repairByMajority gives the extent the majority's content and checksums.
func (vf *Verifier) repairByMajority(ctx context.Context, g *Replica, file volume.FileID, off uint64) (done bool, err error) {
	p := &pass{vf: vf, g: g, knows: map[uint64]uint64{}}
	st, _ := g.Status()
	ids := st.Keepers
	there := slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return p.whyUnavailable(ctx, id) != "" })
	if len(there) < 2 || 2*len(there) <= len(ids) { // alone, it would accept its own bytes
		return false, nil
	}
	c, err := p.compare(ctx, there, &volume.Op{Kind: volume.VerifyRange, File: file, Offset: off, Count: 1})
	if errors.Is(err, errReplicaUnavailable) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	right := c.layout()
	if len(right.Parts) == 0 || right.Parts[0].File != file || right.Parts[0].Offset != off {
		return true, nil // the file was removed or truncated
	}
	d := c.judge(0)
	if d == nil {
		d = &difference{part: right.Parts[0], index: c.index, good: there, sum: right.Parts[0].Sum}
	}
	if d.sum == nil || len(ids) > 2 && 2*len(d.good) <= len(ids) { // between two replicas, the checksums have decided
		return false, nil
	}
	d.nodes = []uint64{vf.Self}
	return p.repairExtent(ctx, d)
}
