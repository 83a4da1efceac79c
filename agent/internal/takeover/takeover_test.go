package takeover

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/pve"
)

// farSite is the agent of a site with one mirror. It cannot restore guest 103.
type farSite struct {
	Client
	restored []string
}

func (*farSite) Mirrors(context.Context) (control.Mirrors, error) {
	return control.Mirrors{Mirrors: []control.Mirror{{Name: "office", Guests: []control.MirroredGuest{
		{Guest: "100"}, {Guest: "101"}, {Guest: "102", State: control.GuestRemoved}, {Guest: "103"},
		{Guest: "104", Name: "newmail", State: control.GuestUnprotected, Copies: 1, Reused: true, FormerName: "oldshop"}}}}}, nil
}

func (f *farSite) Restore(_ context.Context, req control.RestoreRequest) (control.Restored, error) {
	if req.Guest == "103" {
		return control.Restored{}, errors.New("it has no copy yet")
	}
	if !req.DryRun {
		f.restored = append(f.restored, req.Guest)
	}
	return control.Restored{Guest: req.Guest}, nil
}

// A guest whose last changes did not arrive is not taken over, and its failure does not stop the others.
func TestRun(t *testing.T) {
	site := &farSite{}
	run := Run{Client: site, Request: control.RestoreRequest{Mirror: "office"},
		AwaitHandOver: func(_ context.Context, job control.MirrorJob) (state control.MirrorJobState, err error) {
			if !slices.Equal(job.Guests, []string{"100", "101"}) {
				t.Errorf("the source is to block the guests %q", job.Guests)
			}
			return state, json.Unmarshal([]byte(`{"guests": [{"guest": "100", "error": "the link is down"}, {"guest": "101"}]}`), &state)
		}}
	if err := errors.Join(run.Plan(t.Context(), nil, true), run.HandOver(t.Context(), false)); err != nil {
		t.Fatal(err)
	}
	run.Restore(t.Context())
	if want := []string{"101"}; !slices.Equal(site.restored, want) || !slices.Equal(run.Ready(), want) {
		t.Errorf("restored %q, ready %q, want %q", site.restored, run.Ready(), want)
	}
	if got := run.Result; len(got.Guests) != 3 || !strings.Contains(got.Guests[0].Error, "the link is down") ||
		got.Guests[2].Error != "it has no copy yet" || len(got.Notes) != 2 || !strings.Contains(got.Notes[0], "Guest 102 is left out") {
		t.Errorf("the result is %+v", got)
	}
	if note := run.Result.Notes[1]; !strings.Contains(note, `104 is left out, because the guest "newmail"`) || !strings.Contains(note, `those of the guest "oldshop"`) {
		t.Errorf("the note for a reused number is %q", note)
	}
	if err := run.Plan(t.Context(), []string{"104"}, true); err != nil || !slices.Equal(run.Ready(), []string{"104"}) {
		t.Errorf("with its number given, %q are ready: %v", run.Ready(), err)
	}
	if err := run.Plan(t.Context(), []string{"999"}, true); err == nil || !strings.Contains(err.Error(), "has no guest") {
		t.Errorf("an unknown guest gives %v", err)
	}
}

// Goal: a hibernated VM is refused until its saved memory is gone, even after qm unlock.
func TestLockGuest_Hibernated(t *testing.T) {
	for _, lock := range []string{"lock: suspended\n", ""} {
		dir, c := pve.Dir(t.TempDir()), pve.GuestConfig{VMID: 100, Kind: "vm", Node: "n1", Text: []byte(lock + "vmstate: vms:vm-100-state-suspend\n")}
		if err := dir.WriteGuest(c); err != nil {
			t.Fatal(err)
		}
		if _, _, err := lockGuest(t.Context(), nil, dir, c); err == nil || !strings.Contains(err.Error(), "qm set 100 --delete vmstate") {
			t.Errorf("with %q: %v", lock, err)
		}
	}
}
