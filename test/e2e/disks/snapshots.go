package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// liveSnapshots are taken of the guest's disk while it works.
const liveSnapshots = 5

func snapshotName(i int) string { return fmt.Sprintf("live%d", i) }

// trinas runs a command on a node.
func (s *scenario) trinas(n *node, args ...string) error {
	out, err := exec.CommandContext(s.ctx, os.Getenv("BINARY"), append(args, "--socket", n.Socket)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: trinas %s: %w: %s", n.Name, strings.Join(args, " "), err, out)
	}
	return nil
}

// snapshots takes snapshots through one node after the other. It returns a local copy of the last one.
func (g *guest) snapshots() (copied string, err error) {
	for i := range liveSnapshots {
		name := snapshotName(i)
		copied, err = g.snapshot(name, g.nodes[i%len(g.nodes)], g.nodes[(i+1)%len(g.nodes)])
		if checks.Report(name+" has what was acknowledged, and no more", err) != nil {
			return "", err
		}
		if err := checks.Report(name+": the guest goes on", g.goesOn()); err != nil {
			return "", err
		}
	}
	return copied, nil
}

// snapshot expects of a snapshot's clone what a power cut at that moment would have left.
func (g *guest) snapshot(name string, taker, reader *node) (copied string, err error) {
	g.listen()
	disk, first := slices.Clone(g.disk), g.stepNumbers()
	if err := g.trinas(taker, "image", "snapshot", g.volume, name, path("work")); err != nil {
		return "", err
	}
	var last []uint64
	if err := g.paused(func() error { last = g.stepNumbers(); return nil }); err != nil {
		return "", err
	}
	if err := g.trinas(reader, "image", "clone", g.volume, path("work"), path(name), "--snapshot", name); err != nil {
		return "", err
	}
	if copied, err = g.copy(reader, name); err != nil {
		return "", err
	}
	got, err := os.ReadFile(copied)
	if err != nil {
		return "", err
	}
	if len(got) != len(disk) {
		return "", fmt.Errorf("it has %d bytes, not %d", len(got), len(disk))
	}
	for w := range first {
		s, area := newSteps(g.run, uint64(w)), func(b []byte) []byte { return b[w*areaBytes:][:areaBytes] }
		for s.number < first[w] {
			s.done()
		}
		if !s.passesThrough(area(got), area(disk), last[w]) {
			return "", fmt.Errorf("the area of worker %d is not as it was during any of its steps %d to %d", w, first[w], last[w])
		}
	}
	return copied, nil
}

// rollBack ends the guest, rolls its disk back to the last snapshot, of which copied has the bytes, and boots it again.
func (g *guest) rollBack(copied string) (*guest, error) {
	command := []string{"image", "rollback", g.volume, snapshotName(liveSnapshots - 1), path("work"), "--yes"}
	refusal := errors.New("nobody has refused it")
	if g.trinas(g.nodes[2], command...) != nil {
		refusal = g.goesOn()
	}
	checks.Report("a rollback under the running guest is refused", refusal)
	if err := errors.Join(g.end(), g.trinas(g.nodes[2], command...)); err != nil {
		return nil, err
	}
	next, err := g.boot(g.node, options{}, copied, "work")
	if checks.Report("rolled back, the guest starts", err) != nil {
		return nil, err
	}
	return next, next.check("rolled back")
}
