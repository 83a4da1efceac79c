package protectcmd

import (
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/takeover"
)

func TestCopiesText(t *testing.T) {
	now := time.Now()
	for want, g := range map[string]control.MirroredGuest{
		" 5m ":                         {Copies: 1, AsOf: now.Add(-5 * time.Minute)},
		" 0s ":                         {Copies: 1, AsOf: now.Add(time.Second)},
		" unknown  1 ":                 {Copies: 1},
		" unknown  2 ":                 {Copies: 2, AsOf: now.Add(time.Hour)}, // from an older agent
		" -    0 ":                     {},
		`those of the guest "oldshop"`: {Copies: 1, Reused: true, FormerName: "oldshop"},
	} {
		if got := copiesText([]control.MirroredGuest{g}, now, "", now); !strings.Contains(got, want) {
			t.Errorf("got\n%swant %q", got, want)
		}
	}
}

func TestTakeoverText_CopyFromTheFuture(t *testing.T) {
	g := takeover.Guest{Time: time.Now().Add(24 * time.Hour), AsOf: time.Now().Add(-time.Hour)}
	if got := takeoverText(takeover.Result{Guests: []takeover.Guest{g}}, "is"); !strings.Contains(got, base.TimeText(g.AsOf)) {
		t.Errorf("the takeover says %q, want the time %s", got, base.TimeText(g.AsOf))
	}
}
