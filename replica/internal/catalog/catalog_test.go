package catalog

import (
	"context"
	"errors"
	"strings"
	"testing"

	"trinas/replica/cluster"
	"trinas/replica/disk"
)

// laggingLog holds commands that are committed, and that the local state lacks until CatchUp.
type laggingLog struct {
	Log
	machine *cluster.Machine
	ahead   []cluster.Command
	err     error
}

func (l *laggingLog) CatchUp(context.Context) error {
	for ; len(l.ahead) > 0 && l.err == nil; l.ahead = l.ahead[1:] {
		index, _ := l.machine.Applied()
		entry, _ := l.ahead[0].Encode()
		_, l.err = l.machine.Apply(index+1, 1, entry)
	}
	return l.err
}

// A node says that a volume does not exist only after it has caught up with a majority. It finds a
// volume that it knows without one.
func TestFindVolume(t *testing.T) {
	fsys := disk.NewMem(1).FS()
	known := cluster.State{Format: cluster.FirstFormat, Volumes: []cluster.Volume{{ID: 2, Name: "old"}}}
	if err := cluster.Write(fsys, cluster.Saved{Index: 5, Term: 1, State: known}); err != nil {
		t.Fatal(err)
	}
	machine, _, err := cluster.Open(fsys, "n1")
	if err != nil {
		t.Fatal(err)
	}
	log := &laggingLog{machine: machine, ahead: []cluster.Command{{Do: cluster.AddVolume, Volume: &cluster.Volume{Name: "new"}}}}
	c, noMajority := New(machine, log, nil), context.DeadlineExceeded
	for _, step := range []struct {
		name         string
		logErr, want error
	}{{"old", noMajority, nil}, {"new", noMajority, noMajority}, {"new", nil, nil}, {"other", nil, ErrNoVolume}} {
		log.err = step.logErr
		if v, err := c.FindVolume(t.Context(), step.name); !errors.Is(err, step.want) || err == nil && v.Name != step.name {
			t.Errorf("volume %s while the log returns %v: got %v, %v; want the error %v", step.name, step.logErr, v, err, step.want)
		}
	}
	log.err = noMajority
	if _, _, err := c.CurrentVolume(t.Context(), "old"); !errors.Is(err, noMajority) {
		t.Errorf("a change would be checked against a state that may be stale: %v", err)
	}
}

func TestCheckName(t *testing.T) {
	for name, ok := range map[string]bool{"vms": true, "0.a_b-c": true, strings.Repeat("x", 63): true,
		"": false, "-a": false, ".": false, "a/b": false, "a b": false, "ä": false, strings.Repeat("x", 64): false} {
		if err := CheckName("volume", name); (err == nil) != ok {
			t.Errorf("%q: %v", name, err)
		}
	}
}
