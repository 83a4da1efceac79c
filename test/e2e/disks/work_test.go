package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/test/lab/vm"
)

// Goal: host and guest come to the same bytes from the same numbers, and no two writes have the same ones.
func TestSteps(t *testing.T) {
	a, b := newSteps(1, 2), newSteps(1, 2)
	one, other := make([]byte, areaBytes), make([]byte, areaBytes)
	seen := map[string]bool{}
	kinds := map[kind]int{}
	for range 2000 {
		a.next.carryOut(one)
		b.next.carryOut(other)
		if a.next.kind == write {
			first := string(one[a.next.at:][:16])
			if seen[first] {
				t.Fatalf("step %d writes what another has written", a.number)
			}
			seen[first] = true
		}
		kinds[a.next.kind]++
		a.done()
		b.done()
	}
	if !bytes.Equal(one, other) || len(kinds) != 6 {
		t.Errorf("kinds: %v", kinds)
	}
}

// Goal: what was acknowledged and is not there is found, and so is what is there and was not; a step under way may be there in part.
func TestGuest_Compare(t *testing.T) {
	g := &guest{machine: &vm.Machine{Console: &vm.Console{}}, said: map[string]int{}, disk: make([]byte, workers*areaBytes)}
	for i := range uint64(workers) {
		g.workers = append(g.workers, newSteps(1, i))
	}
	g.hear("ready", time.Now())
	for g.workers[0].next.kind != write {
		g.workers[0].done()
	}
	at := g.workers[0].next.at
	before := bytes.Clone(g.disk)
	g.workers[0].next.carryOut(before)
	copied := filepath.Join(t.TempDir(), "disk")
	compare := func(disk []byte) error {
		t.Helper()
		if err := os.WriteFile(copied, disk, 0o600); err != nil {
			t.Fatal(err)
		}
		return g.compare(copied)
	}
	clear(before[at:][:sectorBytes]) // in part
	if err := compare(before); err != nil {
		t.Error(err)
	}
	g.said["pause"]++
	if err := compare(before); err == nil || !strings.Contains(err.Error(), "should with 0000") {
		t.Error(err)
	}
	if err := compare(g.disk); err != nil {
		t.Error(err)
	}
	if err := compare(g.disk[1:]); err == nil {
		t.Error("a shorter disk passes")
	}
}

// Goal: a snapshot passes only if it has all steps before some moment in its range, and none after it.
func TestPassesThrough(t *testing.T) {
	const last = 40
	after := func(count, skipped uint64) []byte {
		area := make([]byte, areaBytes)
		for s := newSteps(1, 0); s.number <= count; s.done() {
			if s.number/10 != skipped {
				s.next.carryOut(area)
			}
		}
		return area
	}
	const none = 99
	for _, c := range []struct {
		count, skipped uint64
		want           bool
	}{{0, none, true}, {last / 2, none, true}, {last, none, true}, {last + 10, none, false}, {last, 1, false}} {
		if got := newSteps(1, 0).passesThrough(after(c.count, c.skipped), make([]byte, areaBytes), last); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
