package verify

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/replica/volume"
)

// comparison holds the digests of all replicas at one entry.
type comparison struct {
	index uint64
	by    map[uint64]volume.Digest
}

// compare proposes op, and collects every replica's digest at that entry.
func (p *pass) compare(ctx context.Context, members []uint64, op *volume.Op) (*comparison, error) {
	index, _, err := p.propose(op)
	if err != nil {
		return nil, err
	}
	p.g.TellCommits() // so that the followers need not wait for a heartbeat
	c := &comparison{index: index, by: map[uint64]volume.Digest{}}
	var mu sync.Mutex
	var away error
	var asking sync.WaitGroup
	for _, id := range members {
		asking.Go(func() {
			d, err := p.digest(ctx, id, index, op.Kind)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				away = fmt.Errorf("%w: node %s: %v", errReplicaUnavailable, p.vf.Host.NodeName(id), err)
			case d.Unsettled:
				away = fmt.Errorf("%w: node %s is catching up", errReplicaUnavailable, p.vf.Host.NodeName(id))
			}
			c.by[id] = d
		})
	}
	asking.Wait()
	if ctx.Err() != nil {
		return nil, errNotLeader
	}
	return c, away
}

// digest returns a node's digest of the entry at index, which has the given kind.
func (p *pass) digest(ctx context.Context, id, index uint64, kind volume.Kind) (d volume.Digest, err error) {
	timeout := digestTimeout + time.Second // the replica's own timeout gives the better message
	if kind == volume.VerifyTable {
		timeout += tableTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if id == p.vf.Self {
		return p.g.compared(ctx, index)
	}
	raw, err := p.vf.Net.Call(ctx, id, newCall(p.g.ID, callDigest), binary.LittleEndian.AppendUint64(nil, index))
	if err == nil {
		err = json.Unmarshal(raw, &d)
	}
	return d, err
}

// layout returns the digest of a replica whose table lists the same extents as most others.
func (c *comparison) layout() (best volume.Digest) {
	most := 0
	for _, id := range slices.Sorted(maps.Keys(c.by)) {
		same := 0
		for _, d := range c.by {
			if sameExtents(c.by[id], d) {
				same++
			}
		}
		if same > most {
			best, most = c.by[id], same
		}
	}
	return best
}

func sameExtents(a, b volume.Digest) bool {
	return a.Next == b.Next && a.NextOffset == b.NextOffset && slices.EqualFunc(a.Parts, b.Parts, func(x, y volume.Part) bool {
		return x.File == y.File && x.Offset == y.Offset && x.Bytes == y.Bytes
	})
}

// difference is an extent, or a part of the table, that is not the same on all replicas.
type difference struct {
	part  volume.Part
	index uint64
	nodes []uint64 // the nodes that differ from the majority, ascending; all if there is none
	good  []uint64 // the nodes that form the majority
	sum   []byte   // the majority's digest; nil if there is no majority
	what  string
	note  string
}

// judge compares part i of all digests. It returns nil if all are readable and equal.
func (c *comparison) judge(i int) *difference {
	right := c.layout()
	by := map[string][]uint64{}
	for _, id := range slices.Sorted(maps.Keys(c.by)) {
		if d := c.by[id]; sameExtents(right, d) && d.Parts[i].State == volume.PartRead {
			by[string(d.Parts[i].Sum)] = append(by[string(d.Parts[i].Sum)], id)
		}
	}
	out := &difference{part: right.Parts[i], index: c.index}
	for sum, ids := range by {
		if 2*len(ids) > len(c.by) {
			out.sum, out.good = []byte(sum), ids
		}
	}
	if id := c.intactOfTwo(i); out.sum == nil && id != 0 {
		out.sum, out.good = c.by[id].Parts[i].Sum, []uint64{id}
	}
	if len(out.good) == len(c.by) {
		return nil
	}
	var notes []string
	for _, id := range slices.Sorted(maps.Keys(c.by)) {
		if slices.Contains(out.good, id) {
			continue
		}
		out.nodes = append(out.nodes, id)
		switch d := c.by[id]; {
		case !sameExtents(right, d):
			out.what = FoundTable
		case d.Parts[i].State != volume.PartRead:
			out.what = string(d.Parts[i].State)
			notes = append(notes, d.Parts[i].Detail)
		case out.what == "":
			out.what = FoundDiffers
		}
	}
	if out.sum == nil {
		out.what = FoundNoMajority
	}
	out.note = strings.Join(notes, "; ")
	return out
}

// intactOfTwo decides between two replicas. It returns the one whose part i matches its checksums,
// if the other is unreadable or fails its checksums. Otherwise it returns 0.
func (c *comparison) intactOfTwo(i int) uint64 {
	ids := slices.Collect(maps.Keys(c.by))
	if len(ids) != 2 || !sameExtents(c.by[ids[0]], c.by[ids[1]]) {
		return 0
	}
	for at, id := range ids {
		one, other := c.by[id].Parts[i], c.by[ids[1-at]].Parts[i]
		if one.State == volume.PartRead && one.Checksums == volume.SumsRight && (other.State != volume.PartRead || other.Checksums == volume.SumsWrong) {
			return id
		}
	}
	return 0
}

// compareAgain repeats the comparison that found d, at a new entry.
func (p *pass) compareAgain(ctx context.Context, members []uint64, d *difference) (*difference, error) {
	op := &volume.Op{Kind: volume.VerifyRange, File: d.part.File, Offset: d.part.Offset, Count: 1}
	if p.Table {
		op = &volume.Op{Kind: volume.VerifyTable, File: p.File, Count: volume.MaxVerifyInodes}
	}
	c, err := p.compare(ctx, members, op)
	if err != nil {
		return nil, err
	}
	right := c.layout()
	if !p.Table && (len(right.Parts) == 0 || right.Parts[0].File != d.part.File || right.Parts[0].Offset != d.part.Offset) {
		return nil, nil // the file was removed or truncated
	}
	next := c.judge(0)
	if next != nil && p.Table {
		next.what = d.what
	}
	return next, nil
}
