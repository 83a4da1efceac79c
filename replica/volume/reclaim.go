package volume

import (
	"context"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// ReclaimPlan computes the space that deleting snapshots in a given order would free. Step n deletes all
// snapshots with the nth name, and step 0 is the pending garbage collection. A block is freed by the step
// that deletes the last snapshot that shows it.
//
// A plan reads only the table, and only the layers of the steps so far, each once. It is exact if the volume
// does not change meanwhile. It is not safe for concurrent use.
type ReclaimPlan struct {
	v      *Volume
	steps  []reclaimStep
	next   int
	stepOf map[*layer]int // the step after which a layer is no longer visible; missing if it stays visible
	keeps  map[*layer]int // the first step that frees a block that the layer shows
}

type reclaimStep struct {
	name   string
	layers []*layer
	blocks uint64
}

// PlanReclaim returns a plan for distinct snapshot names.
func (v *Volume) PlanReclaim(names []string) *ReclaimPlan {
	p := &ReclaimPlan{v: v, steps: make([]reclaimStep, len(names)+1), stepOf: map[*layer]int{}, keeps: map[*layer]int{}}
	order := map[string]int{}
	for i, name := range names {
		order[name], p.steps[i+1].name = i+1, name
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	listed := map[*layer]int{}
	for _, s := range v.table.snaps {
		if n := order[s.name]; n > 0 {
			listed[s.of]++
			p.stepOf[s.of], p.steps[n].layers = max(p.stepOf[s.of], n), append(p.steps[n].layers, s.of)
		}
	}
	for _, l := range v.table.order {
		if !l.isVisible() {
			p.stepOf[l], p.steps[0].layers = 0, append(p.steps[0].layers, l)
		} else if l.users > len(l.above)+listed[l] {
			delete(p.stepOf, l)
		}
	}
	return p
}

// Next returns the bytes that the next step frees. It may be called once for step 0, and once for each name.
// The result is too small if ctx ends.
func (p *ReclaimPlan) Next(ctx context.Context) uint64 {
	step, scanned := &p.steps[p.next], map[*layer]bool{}
	for _, l := range step.layers {
		if n, ends := p.stepOf[l]; !ends || n != p.next || scanned[l] {
			continue
		}
		scanned[l] = true
		for block, more := uint64(0), true; more && ctx.Err() == nil; {
			block, more = p.scan(l, block)
		}
	}
	p.next++
	return step.blocks * disk.BlockBytes
}

// Needed returns the names that must be deleted to free the bytes of the steps so far. Deleting the other
// names of these steps would add nothing.
func (p *ReclaimPlan) Needed() (names []string) {
	for n := 1; n < p.next; n++ {
		for _, l := range p.steps[n].layers {
			if first, found := p.keeps[l]; found && first < p.next {
				names = append(names, p.steps[n].name)
				break
			}
		}
	}
	return names
}

// scan assigns the next exclusiveStep bytes of a layer to the steps that free them.
func (p *ReclaimPlan) scan(l *layer, from uint64) (next uint64, more bool) {
	p.v.mu.RLock()
	defer p.v.mu.RUnlock()
	first, end := l.ext.Next(from)
	if first == end || p.v.table.layers[l.id] != l {
		return 0, false
	}
	viewers := append(make([]*layer, 0, MaxLayers), l)
	for limit := first + exclusiveStep/disk.BlockBytes; first < end; {
		following, stop := l.ext.NextBefore(end, limit)
		if following != end { // adjacent runs are joined, so that unchanged data takes one search
			p.assign(l.above, viewers, first, end)
			first, next = following, end
		}
		end = stop
	}
	return next, true
}

// assign follows blocks [first, end), which show in viewers, through further layers and those above them.
func (p *ReclaimPlan) assign(layers, viewers []*layer, first, end uint64) {
	if first >= end {
		return
	}
	if len(layers) == 0 {
		p.credit(viewers, end-first)
		return
	}
	l, rest := layers[0], layers[1:]
	_, ends := p.stepOf[l]
	for first < end {
		stop, state := l.run(first, end)
		if state == blockAbsent {
			hidden := min(max(first, extent.BlocksOf(l.reach)), stop)
			if ends && len(rest) == 0 { // the usual chain needs no allocation
				p.assign(l.above, append(viewers, l), first, hidden)
			} else if ends {
				p.assign(slices.Concat(l.above, rest), append(viewers, l), first, hidden)
			}
			first = hidden
		}
		p.assign(rest, viewers, first, stop)
		first = stop
	}
}

// credit counts blocks that only these layers show.
func (p *ReclaimPlan) credit(viewers []*layer, blocks uint64) {
	last := 0
	for _, l := range viewers {
		last = max(last, p.stepOf[l])
	}
	p.steps[last].blocks += blocks
	for _, l := range viewers {
		if first, found := p.keeps[l]; !found || last < first {
			p.keeps[l] = last
		}
	}
}
