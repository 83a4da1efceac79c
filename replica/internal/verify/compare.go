package verify

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"maps"
	"slices"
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
	index, _, err := p.propose(ctx, op)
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
				away = p.failureOf(id, err)
			case d.Unsettled:
				away = p.failureOf(id, errors.New("its replica is catching up"))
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

// difference is the result for an extent, or for a part of the table.
type difference struct {
	part  volume.Part
	index uint64
	nodes []uint64 // the nodes that lack the correct content, ascending; all if it is unknown
	good  []uint64 // the nodes that have it
	sum   []byte   // its digest; nil if it is unknown
	what  string
	note  string

	// For an extent:
	copies  []*extentCopy
	correct []byte // valid if nodes is not empty; nil if nothing is known
	unknown []byte // one bit for each block of correct that the vote could not decide; nil: none
}

// agreeOn reports whether all replicas have the same part i, and none knows it to be damaged.
func (c *comparison) agreeOn(i int) bool {
	right := c.layout()
	for _, d := range c.by {
		if !sameExtents(right, d) || isDamaged(&d.Parts[i]) || !bytes.Equal(d.Parts[i].Sum, right.Parts[i].Sum) {
			return false
		}
	}
	return true
}

// isIntact reports whether all replicas agree on the extent that is part i, and have its checksums.
func (c *comparison) isIntact(i int) bool {
	return c.agreeOn(i) && !slices.ContainsFunc(slices.Collect(maps.Values(c.by)), func(d volume.Digest) bool {
		return d.Parts[i].Unverified != nil
	})
}

// judgeLayout returns nil if all tables list the same extents.
func (c *comparison) judgeLayout(i int) *difference {
	right := c.layout()
	return c.majority(i, func(d volume.Digest) bool { return sameExtents(right, d) })
}

// judgeTable compares the digests of a VerifyTable entry. It returns nil if they are equal.
func (c *comparison) judgeTable() (best *difference) {
	for _, id := range slices.Sorted(maps.Keys(c.by)) {
		one := c.by[id]
		best = c.majority(0, func(d volume.Digest) bool {
			return sameExtents(one, d) && bytes.Equal(d.Parts[0].Sum, one.Parts[0].Sum)
		})
		if best == nil || best.sum != nil {
			break
		}
	}
	return best
}

// majority returns the difference between the tables that are right and the others, or nil if all
// are right. No table counts as right unless more than half are.
func (c *comparison) majority(i int, isRight func(volume.Digest) bool) *difference {
	d, all := &difference{part: c.layout().Parts[i], index: c.index, what: FoundTable}, slices.Sorted(maps.Keys(c.by))
	for _, id := range all {
		if isRight(c.by[id]) {
			d.good = append(d.good, id)
		} else {
			d.nodes = append(d.nodes, id)
		}
	}
	switch {
	case len(d.nodes) == 0:
		return nil
	case len(d.good) > len(d.nodes):
		d.sum = append([]byte{}, c.by[d.good[0]].Parts[i].Sum...)
	default:
		d.nodes, d.good = all, nil
	}
	return d
}

// compareAgain repeats the comparison of a part at a new entry. It returns nil if all replicas have
// the correct content.
func (p *pass) compareAgain(ctx context.Context, members []uint64, part volume.Part) (*difference, error) {
	if p.Table {
		c, err := p.compare(ctx, members, &volume.Op{Kind: volume.VerifyTable, File: p.File, Count: volume.MaxVerifyInodes})
		if err != nil {
			return nil, err
		}
		return c.judgeTable(), nil
	}
	d, err := p.examine(ctx, members, part.File, part.Offset)
	if err != nil || d == nil || d.part.Offset != part.Offset || len(d.nodes) == 0 {
		return nil, err
	}
	return d, nil
}
