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
	killNode      faultKind = "kill a node with a guest"
	cutCable      faultKind = "cut a cable"
	cutOneWay     faultKind = "cut a link one way"
	damageSectors faultKind = "damage sectors"
	replaceDisk   faultKind = "replace a disk"
	migrateGuest  faultKind = "migrate a guest"
)

var faultKinds = []faultKind{killAgent, killNode, cutCable, cutOneWay, damageSectors, replaceDisk, migrateGuest}

// The nodes by their index in the lab. The first officeNodes are the cluster under test.
const (
	spared      = 0 // never restarts, so that a leak has time to show
	officeNodes = 3
	farNode     = 3
)

// fault is one step of a run. Nodes and guests are indexes.
type fault struct {
	kind    faultKind
	victim  int
	other   int // a node of the office that is not the victim
	primary int // the volume's primary when the fault begins
	guest   int
	outage  time.Duration
	pause   time.Duration // before the fault
	seed    uint64        // for further choices
}

// plan returns an endless sequence of faults that depends only on the seed. It consists of rounds,
// each with every kind once.
func plan(seed uint64) iter.Seq[fault] {
	return func(yield func(fault) bool) {
		random := rand.New(rand.NewPCG(seed, 0))
		for {
			for _, i := range random.Perm(len(faultKinds)) {
				if !yield(chooseFault(faultKinds[i], random)) {
					return
				}
			}
		}
	}
}

func chooseFault(kind faultKind, random *rand.Rand) fault {
	between := func(least, most int) int { return least + random.IntN(most-least+1) }
	f := fault{
		kind: kind, guest: random.IntN(2), seed: random.Uint64(),
		outage: time.Duration(between(1, 30)) * time.Second,
		pause:  time.Duration(between(5, 30)) * time.Second,
	}
	switch kind {
	case killAgent:
		f.victim = between(spared+1, farNode)
	case killNode, replaceDisk:
		f.victim = between(spared+1, officeNodes-1)
	case cutCable:
		f.victim = between(0, farNode)
	default:
		f.victim = random.IntN(officeNodes)
	}
	f.other = (f.victim%officeNodes + between(1, officeNodes-1)) % officeNodes
	// Half of the faults hit the primary. Otherwise the spared node has that work.
	if f.primary = spared; f.victim != farNode && random.IntN(2) == 0 {
		f.primary = f.victim
	}
	return f
}
