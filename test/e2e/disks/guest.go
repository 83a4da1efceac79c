package main

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"trinas/test/e2e/ask"
	"trinas/test/lab/vm"
)

// guest is one boot of the guest, as the host knows it from its serial line: first on one machine, then on those that it moved to.
type guest struct {
	*scenario
	run     uint64
	node    *node
	disks   []string // their names on the volume
	machine *vm.Machine

	chunks  int    // of the machine's console that were read
	line    []byte // the beginning of one
	ready   bool
	said    map[string]int // answers, by their word
	refused int
	why     string // it was the last time
	broken  string
	workers []*steps
	disk    []byte                 // what has to be on the first one
	at      [workers + 1]time.Time // when each worker was done with something
	longest time.Duration          // that one took since measure
	steps   int
}

// listen reads what the guest has said since.
func (g *guest) listen() {
	chunks := g.machine.Console.Chunks()
	for _, c := range chunks[g.chunks:] {
		g.line = append(g.line, c.Bytes...)
		for {
			line, rest, ok := bytes.Cut(g.line, []byte("\n"))
			if !ok {
				break // it may end on the next machine
			}
			g.hear(strings.TrimRight(string(line), "\r"), c.At)
			g.line = rest
		}
	}
	g.chunks = len(chunks)
}

func (g *guest) hear(line string, at time.Time) {
	words := strings.Fields(line)
	switch {
	case line == "ready":
		g.ready = true
		for i := range g.at {
			g.at[i] = at
		}
	case len(words) > 0 && words[0] == "broken":
		g.breaks("%s", line)
	case !g.ready: // whoever came before the program
	case len(words) == 1:
		g.said[line]++
	case len(words) == 3 && words[0] == "did":
		worker, err1 := strconv.Atoi(words[1])
		number, err2 := strconv.ParseUint(words[2], 10, 64)
		if err1 != nil || err2 != nil || worker >= len(g.workers) || g.workers[worker].number != number {
			g.breaks("%q is not the next step", line)
			return
		}
		s := g.workers[worker]
		s.next.carryOut(g.disk[worker*areaBytes:])
		s.done()
		g.longest = max(g.longest, at.Sub(g.at[worker]))
		g.at[worker] = at
		g.steps++
	case len(words) > 3 && words[0] == "refused":
		g.refused++
		g.why = strings.Join(words[3:], " ")
	default:
		g.breaks("%q", line)
	}
}

func (g *guest) breaks(format string, a ...any) {
	if g.broken == "" {
		g.broken = fmt.Sprintf(format, a...)
	}
}

// fault is what must never be.
func (g *guest) fault() error {
	g.listen()
	switch {
	case g.broken != "":
		return fmt.Errorf("the guest says: %s", g.broken)
	case g.refused > 0:
		return fmt.Errorf("%d errors in the guest, the last is: %s", g.refused, g.why)
	}
	select {
	case <-g.machine.Ended():
		return fmt.Errorf("QEMU has ended")
	default:
		return nil
	}
}

// goesOn waits until every worker has done more, without an error.
func (g *guest) goesOn() error {
	g.listen()
	before := g.stepNumbers()
	return ask.Await(g.ctx, waitTimeout, "more steps of each worker", func() (bool, error) {
		err := g.fault()
		for i, s := range g.workers[:len(before)] {
			if s.number < before[i]+enough {
				return false, err
			}
		}
		return true, err
	})
}

// stepNumbers returns the number of each worker's next step.
func (g *guest) stepNumbers() (numbers []uint64) {
	for _, s := range g.workers {
		numbers = append(numbers, s.number)
	}
	return numbers
}

// measure begins to look for the longest step.
func (g *guest) measure() {
	g.listen()
	g.longest = 0
}

// tell has the guest do something, and waits until it is done.
func (g *guest) tell(line string) error {
	g.listen()
	word, _, _ := strings.Cut(line, " ")
	before := g.said[word]
	if err := g.machine.Console.Tell(line); err != nil {
		return err
	}
	return ask.Await(g.ctx, waitTimeout, "the guest to "+line, func() (bool, error) { return g.said[word] > before, g.fault() })
}

// resume lets workers go on that paused; how long they did is nothing that the disk took.
func (g *guest) resume() error {
	err := g.tell("go")
	for i := range g.at {
		g.at[i] = time.Now()
	}
	return err
}

// compare holds a copy of the disk against what the guest was told. Of a guest that does not pause each worker may have been done with one step more, or
// with a part of it.
func (g *guest) compare(copied string) error {
	g.listen()
	more := g.disk
	if g.said["pause"] == g.said["go"] {
		more = slices.Clone(g.disk)
		for i, s := range g.workers {
			s.next.carryOut(more[i*areaBytes:])
		}
	}
	return compare(copied, g.disk, more)
}

// compare looks for what must be in a file. Each sector may be that of more, too.
func compare(copied string, want, more []byte) error {
	got, err := os.ReadFile(copied)
	if err != nil {
		return err
	}
	if len(got) != len(want) {
		return fmt.Errorf("the disk has %d bytes, not %d", len(got), len(want))
	}
	if at := firstWrongSector(got, want, more); at >= 0 {
		return fmt.Errorf("the sector at %d begins with %x, and should with %x", at, got[at:][:16], want[at:][:16])
	}
	return nil
}
