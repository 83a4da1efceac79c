package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"trinas/replica/group"

	"trinas/replica/volume"
)

// A primary that reads a block whose checksum is wrong (volume.BadBlock), for a client or for a replica that is
// brought up to date, gets the right bytes from another replica first, and keeps them. The checksum says which
// are right: one other replica is enough, whatever entry it is at. Where none has bytes that the checksum goes
// with, it is the checksum that was damaged, or the block was written to in part after it was damaged: then the
// extent becomes what most replicas have. Handing over would answer the read as well, but all of the volume's
// clients would wait, and the damage would stay.

const (
	mendTimeout   = 3 * time.Second // how long a read waits for right bytes before it fails
	mendByMostTry = 4               // the try from which on the checksum is in doubt: a replica may lag a little
)

// repairBlock returns when the block is what was written there. The error is bad when no replica has the right bytes in time,
// else it says why that is not known.
func (n *Node) repairBlock(until context.Context, g *replica, bad *volume.BadBlock) error {
	ctx, cancel := context.WithTimeout(until, mendTimeout)
	defer cancel()
	log := g.Log.With("path", g.Volume.Path(bad.File), "offset", bad.Offset, "peer", n.nameOf(n.id))
	log.Error("damaged bytes were read, and not given out", "event", "verify-damage", "what", "checksum", "detail", bad.Error(), "repair", true)
	off := bad.Offset - bad.Offset%volume.ExtentBytes
	for try := 0; ctx.Err() == nil; try++ {
		done, err := n.mendFrom(ctx, g, bad.File, off)
		if err == nil && !done && try >= mendByMostTry {
			done, err = n.mendByMost(ctx, g, bad.File, off)
		}
		if done {
			log.Info("replica is repaired", "event", "verify-repaired")
			return nil
		}
		if err == nil {
			err = n.pause(ctx, nil, try)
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

// mendFrom asks the other replicas for the extent, until one has what is lacking.
func (n *Node) mendFrom(ctx context.Context, g *replica, file volume.FileID, off uint64) (done bool, err error) {
	place := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, uint64(file)), off)
	st, _ := g.Status()
	for _, id := range st.Keepers {
		if id == n.id || !n.net.Connected(id) {
			continue
		}
		extent, err := n.net.Call(ctx, id, verifyCall(g.ID, verifyBytes), place)
		if err != nil {
			continue
		}
		left, err := g.Volume.RepairBlock(file, off, extent)
		n.net.Free(extent)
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

// mendByMost makes the extent what most replicas have, checksums and all.
func (n *Node) mendByMost(ctx context.Context, g *replica, file volume.FileID, off uint64) (done bool, err error) {
	p := &passRun{n: n, g: g, knows: map[uint64]uint64{}}
	st, _ := g.Status()
	ids := st.Keepers
	there := slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return p.greet(ctx, id) != "" })
	if len(there) < 2 || 2*len(there) <= len(ids) { // by itself it would take its own bytes for right
		return false, nil
	}
	c, err := p.compare(ctx, there, &volume.Op{Kind: volume.VerifyRange, File: file, Offset: off, Count: 1})
	if errors.Is(err, errReplicaAway) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	right := c.layout()
	if len(right.Parts) == 0 || right.Parts[0].File != file || right.Parts[0].Offset != off {
		return true, nil // it was removed, or cut
	}
	d := c.judge(0)
	if d == nil {
		d = &difference{part: right.Parts[0], index: c.index, good: there, sum: right.Parts[0].Sum}
	}
	if d.sum == nil || len(ids) > 2 && 2*len(d.good) <= len(ids) { // of two, checksums have decided
		return false, nil
	}
	d.nodes = []uint64{n.id}
	return p.repairExtent(ctx, d)
}
