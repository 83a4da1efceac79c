package main

import (
	"iter"
	"math/rand/v2"
	"time"
)

// faultKind is also the name of a fault in the report.
type faultKind string

const (
	killAgent     faultKind = "kill an agent"
	killCaching   faultKind = "kill an agent with cached writes"
	killNode      faultKind = "cut the power of a node with a guest"
	cutCable      faultKind = "cut a cable"
	cutOneWay     faultKind = "cut a link one way"
	damageSectors faultKind = "damage sectors"
	replaceDisk   faultKind = "replace a disk"
	migrateGuest  faultKind = "migrate a guest"
	badSector     faultKind = "a slow bad sector"
	movePools     faultKind = "move between pools"

	// These restart the spared node too, so one is the first fault of a run, and the other the last.
	shutDownAll faultKind = "shut down all nodes"
	crashAll    faultKind = "cut the power of all nodes"
)

// roundKinds are the faults of each round.
var roundKinds = []faultKind{
	killAgent, killCaching, killNode, cutCable, cutOneWay, damageSectors, replaceDisk, migrateGuest, badSector, movePools,
}

var allKinds = append([]faultKind{shutDownAll, crashAll}, roundKinds...)

// The nodes by their index in the lab. The first officeNodes are the cluster under test.
const (
	spared      = 0 // does not restart during the rounds, so that a leak has time to show
	officeNodes = 3
	farNode     = 3
)

// fault is one step of a run. Nodes, guests and volumes are indexes.
type fault struct {
	kind      faultKind
	victim    int
	other     int    // a node of the office that is not the victim
	primaries [2]int // of the volumes, when the fault begins
	guest     int
	volume    int
	outage    time.Duration
	pause     time.Duration // before the fault
	seed      uint64        // for further choices
}

// plan chooses faults that depend only on its seed.
type plan struct {
	random    *rand.Rand
	dataNodes int
}

func newPlan(seed uint64, dataNodes int) plan {
	return plan{rand.New(rand.NewPCG(seed, 0)), dataNodes}
}

// rounds returns an endless sequence of rounds, each with every one of roundKinds once.
func (p plan) rounds() iter.Seq[fault] {
	return func(yield func(fault) bool) {
		for {
			for _, i := range p.random.Perm(len(roundKinds)) {
				if !yield(p.choose(roundKinds[i])) {
					return
				}
			}
		}
	}
}

func (p plan) choose(kind faultKind) fault {
	between := func(least, most int) int { return least + p.random.IntN(most-least+1) }
	f := fault{
		kind: kind, guest: between(0, 1), volume: between(0, 1), seed: p.random.Uint64(),
		outage: time.Duration(between(1, 30)) * time.Second,
		pause:  time.Duration(between(5, 30)) * time.Second,
	}
	others := p.dataNodes
	switch kind {
	case killAgent:
		f.victim = between(spared+1, farNode)
	case killCaching:
		f.victim, f.guest = between(spared+1, p.dataNodes-1), 0 // the database
	case killNode, replaceDisk:
		f.victim = between(spared+1, p.dataNodes-1)
	case cutCable:
		f.victim = between(0, farNode)
	case cutOneWay, shutDownAll, crashAll:
		f.victim, others = between(0, officeNodes-1), officeNodes
	default:
		f.victim = between(0, p.dataNodes-1)
	}
	f.other = (f.victim%others + between(1, others-1)) % others
	// The victim is a volume's primary in half of the faults. Otherwise the spared node has that work.
	for i := range f.primaries {
		if f.primaries[i] = spared; f.victim < p.dataNodes && between(0, 1) == 0 {
			f.primaries[i] = f.victim
		}
	}
	return f
}
