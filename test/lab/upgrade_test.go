package lab

import (
	"context"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/agent/drill"
)

// Goal: a cluster is upgraded node by node while it is used. Each release and today's version work
// together in every mixture and with either as primary, and nothing that was written is lost. Method: real agents.
func TestUpgrade_Rolling(t *testing.T) {
	t.Parallel()
	for version, commit := range map[string]string{"0.1.0": firstRelease, "0.2.0": release020, "0.3.0": release030, "0.4.0": release040, "0.5.0": release050, "0.6.0": release060, "0.7.0": release070} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			upgradeUnderLoad(t, programAt(t, commit))
		})
	}
}

func upgradeUnderLoad(t *testing.T, old string) {
	now := currentProgram(t)
	u := newPlay(t, 3*time.Minute, Options{Binary: old})
	ctx, l := u.ctx, u.lab
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.writeThroughAll()
	loaded, end := context.WithCancel(ctx)
	defer end()
	load, ended := NewWriter(l.Nodes[1].File("v", "load", true), 256, 4096), make(chan error, 1)
	go func() { ended <- load.Run(loaded) }()
	for _, n := range slices.Backward(l.Nodes) {
		n.Kill(syscall.SIGTERM)
		u.must(n.Wait(ctx))
		n.binary = now
		u.must(n.Start(ctx))
		u.allUpToDate()
		for _, primary := range l.Nodes {
			u.must(l.SetPrimary(ctx, "v", primary))
			u.writeThroughAll()
			u.awaitWrites(load, 100)
		}
	}
	if out, err := l.Nodes[0].CLI(ctx, "verify", "v"); err != nil || !strings.Contains(string(out), "All replicas are the same") {
		t.Errorf("verify after the upgrade: %v: %s", err, out)
	}
	end()
	u.must(<-ended)
	f := l.Nodes[0].File("v", "load", false)
	defer f.Close()
	if found, err := load.Check(ctx, f); err != nil || found != (drill.Losses{}) {
		t.Errorf("of %d writes during the upgrade %+v: %v", load.Acknowledged(), found, err)
	}
	u.readThroughAll()
}
