package sim

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"trinas/test/seeds"
)

// agentState is the state of the damaged node at the time of the damage.
type agentState string

const (
	agentRunning agentState = "running"
	agentStopped agentState = "stopped" // cleanly
	agentCrashed agentState = "crashed" // by a power loss
)

// damageRole is the role of the damaged node at the time of the damage.
type damageRole string

const (
	onPrimary   damageRole = "primary"
	onSecondary damageRole = "secondary"
	onSource    damageRole = "source" // the primary, from which another node is about to resync
	onWitness   damageRole = "witness"
)

// damageScope says what happens to the file that describes the damaged one.
type damageScope string

const (
	fileAlone   damageScope = "alone"
	bothFiles   damageScope = "both"        // it gets the same injury
	undescribed damageScope = "undescribed" // it is removed
)

// damageCell is one cell of the matrix.
type damageCell struct {
	kind   fileKind
	scope  damageScope
	injury injury
	agent  agentState
	role   damageRole
}

func (c damageCell) String() string {
	return fmt.Sprintf("%s,%s,%s,%s,%s", c.kind.name, c.scope, c.injury, c.agent, c.role)
}

// Goal: damage to any file of one node never leads to wrong bytes, and the volume repairs itself or
// names the command that does. Method: each cell damages one kind of file in one way, and then reads,
// writes, resyncs, merges, verifies, exports and restarts in a seeded order (damagesteps_test.go).
//
// By default one cell runs for each kind and injury. With SEEDS=n, every cell runs n times, in
// orders that depend on FIRST:
//
//	make damage-matrix FIRST=x
//	SEEDS=1 go test ./replica/sim -run 'TestDamageMatrix$/^object,.*,stopped,'
func TestDamageMatrix(t *testing.T) {
	t.Parallel()
	const shortEvery = 23
	var cells []damageCell
	for i, row := range damageRows() {
		switch {
		case os.Getenv("SEEDS") != "":
			cells = append(cells, row...)
		case !testing.Short() || i%shortEvery == 0:
			cells = append(cells, row[hashOf(row[0].String())%uint64(len(row))])
		}
	}
	for _, seed := range seeds.List(t, 1, 1) {
		for _, cell := range cells {
			t.Run(fmt.Sprintf("%s,seed=%d", cell, seed), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { runDamageCell(t, cell, seed) })
			})
		}
	}
}

func hashOf(text string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(text))
	return h.Sum64() >> 16 // the low bits are poorly mixed
}

// damageRows returns all cells. Those in one row have the same kind and injury.
func damageRows() (rows [][]damageCell) {
	for _, kind := range fileKinds() {
		if kind.untested != "" {
			continue
		}
		for _, injury := range orAll(kind.injuries, injuries()...) {
			row := damageCells(kind, fileAlone, injury)
			if kind.describedBy != "" {
				row = append(row, damageCells(kind, bothFiles, injury)...)
			}
			if kind.describedBy != "" && injury != fileRemoved {
				row = append(row, damageCells(kind, undescribed, injury)...)
			}
			rows = append(rows, row)
		}
	}
	return rows
}

// damageCells returns one cell for each state of the agent and each role.
func damageCells(kind fileKind, scope damageScope, injury injury) (row []damageCell) {
	cell := damageCell{kind: kind, scope: scope, injury: injury}
	agents := orAll(cell.kind.agents, agentRunning, agentStopped, agentCrashed)
	if cell.scope != fileAlone {
		agents = orAll(fileKindNamed(cell.kind.describedBy).agents, agents...)
	}
	for _, cell.agent = range agents {
		for _, cell.role = range orAll(cell.kind.roles, onPrimary, onSecondary, onSource) {
			row = append(row, cell)
		}
	}
	return row
}

func orAll[T any](some []T, all ...T) []T {
	if some != nil {
		return some
	}
	return all
}

func runDamageCell(t *testing.T, cell damageCell, seed uint64) {
	r := &damageRun{t: t, cell: cell, rng: rand.New(rand.NewPCG(seed, hashOf(cell.String())))}
	defer func() {
		if t.Failed() || os.Getenv("SIM_LOG") != "" {
			t.Logf("cell %s:\n%s\nrepeat: FIRST=%d SEEDS=1 go test ./replica/sim -run 'TestDamageMatrix$/^%s,'",
				cell, strings.Join(r.story, "\n"), seed, cell)
		}
	}()
	r.startCluster()
	defer r.checkFileKinds()
	r.populate()
	r.damage()
	if r.lagging != 0 {
		r.finishResync()
	}
	steps := r.steps()
	r.rng.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	for _, step := range steps {
		step()
	}
	r.checkRepaired()
}
