package verify

import "testing"

// Goal: damaged replicas that only agree with each other do not end a finding.
func TestCanBeRefuted(t *testing.T) {
	type nodes = []string
	for name, c := range map[string]struct {
		damaged, present, missed nodes
		want                     bool
	}{
		"all replicas":            {nodes{"a", "b"}, nodes{"a", "b"}, nil, true},
		"without a third":         {nodes{"a"}, nodes{"a", "b"}, nodes{"c"}, true},
		"without the damaged one": {nodes{"c"}, nodes{"a", "b"}, nodes{"c"}, false},
		"without the good one":    {nodes{"a", "b"}, nodes{"a", "b"}, nodes{"c"}, false},
		"the good one came late":  {nodes{"a"}, nodes{"a", "b"}, nodes{"b"}, false},
	} {
		if got := (&Finding{Nodes: c.damaged}).canBeRefuted(c.present, c.missed); got != c.want {
			t.Errorf("%s: %t, want %t", name, got, c.want)
		}
	}
}

// Goal: findings that are only counted stay until a verification is complete, and are not counted twice.
func TestUnlistedFindings(t *testing.T) {
	p := &pass{vf: &Verifier{}, progress: &progress{}}
	p.inherit(&progress{More: 5})
	p.More = 2
	for _, step := range []struct {
		gap      *gap
		finished bool
		want     int
	}{{nil, false, 5}, {&gap{}, true, 5}, {nil, true, 2}} {
		p.Gap = step.gap
		if p.endFindings(nil, step.finished); p.unlisted() != step.want {
			t.Errorf("%+v: %d", step, p.unlisted())
		}
	}
}

// Goal: the progress of release 0.6.0 does not count as compared, and its findings stay.
func TestRestartIfOlder(t *testing.T) {
	p := decodeProgress([]byte(`{"id":1,"seq":4,"state":"running","file":7,"done":60,"total":100,
		"findings":[{"path":"f","file":5,"nodes":["a"],"what":"differs"}]}`))
	if p.restartIfOlder(); p.uncompared() != 100 || !p.Table || len(p.Findings) != 1 || !p.Findings[0].Earlier {
		t.Errorf("%+v", p)
	}
	p.Done = 30
	if p.restartIfOlder(); p.Done != 30 {
		t.Error("it has restarted twice")
	}
}
