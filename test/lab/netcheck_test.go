package lab

import (
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/test/need"
)

// measuredLink is a link in the JSON of trinas check --network.
type measuredLink struct {
	From, To, Level, Judgement string
	Fallback                   bool
	RoundTrip                  time.Duration `json:"round_trip_ns"`
	BytesPerSecond             int64         `json:"bytes_per_second"`
	PathMTU                    int           `json:"path_mtu"`
}

// measureNetwork runs trinas check --network, and returns its links and its notes about nodes.
func (u *play) measureNetwork(n *Node) (links []measuredLink, notes string) {
	u.t.Helper()
	cmd := n.Command(u.ctx, n.binary, "check", "--network", "--json", "--socket", n.Socket())
	out, failed := cmd.Output()
	var report struct {
		Status string
		Links  []measuredLink
		Checks []struct{ Text string }
	}
	if err := json.Unmarshal(out, &report); err != nil {
		u.must(fmt.Errorf("%w: %q, %v", err, out, failed))
	}
	if want := map[string]int{"ok": 0, "warning": 1, "error": 2}[report.Status]; cmd.ProcessState.ExitCode() != want {
		u.t.Errorf("status %s: %v", report.Status, failed)
	}
	for _, l := range report.Links {
		u.t.Logf("%+v", l)
	}
	return report.Links, fmt.Sprint(report.Checks)
}

// Goal: every link is measured in both directions, a smaller MTU and a limited rate are found, and
// the fallback links are not loaded. Method: no figure is checked that a busy machine could lower.
func TestCheckNetwork(t *testing.T) {
	t.Parallel()
	if err := Need("tc"); err != nil {
		need.Missing(t, err)
	}
	u := newPlay(t, 3*time.Minute, Options{SecondNetwork: true})
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	u.must(runAll(u.ctx, "ip -n "+n3.NS+" link set eth0 mtu 1400"))
	u.must(u.lab.SetRate(u.ctx, "100mbit"))
	u.must(u.lab.Form(u.ctx))
	for _, n := range []*Node{n1, n2} {
		u.comesToSay(n, "10.78.0.3:7370  fallback   no      good")
	}
	u.comesToSay(n3, "10.78.0.2:7370  fallback   no      good")

	links, notes := u.measureNetwork(n2)
	if len(links) != 12 || notes != "[]" {
		t.Fatalf("%d links, and %s", len(links), notes)
	}
	for _, l := range links {
		mtu, lost := 1500, !l.Fallback && l.To == "n3"
		if lost || !l.Fallback && l.From == "n3" {
			mtu = 1400
		}
		// A veth device accepts 4 more bytes, for a VLAN tag.
		if l.PathMTU < mtu || l.PathMTU > mtu+4 || lost != strings.Contains(l.Judgement, "are lost") || lost && l.Level != "error" {
			t.Errorf("want MTU %d: %+v", mtu, l)
		}
		slow := strings.Contains(l.Judgement, "below 1 Gbit/s")
		if l.RoundTrip == 0 || l.BytesPerSecond > 102e6/8 || l.Fallback != (l.BytesPerSecond == 0) || l.Fallback == slow {
			t.Errorf("%+v", l)
		}
	}
}

// Goal: an agent of the last release is measured and named, a witness is not loaded, and a node
// that is down is named.
func TestCheckNetwork_OlderAndWitness(t *testing.T) {
	t.Parallel()
	old := programAt(t, release020)
	u := newPlay(t, 3*time.Minute, Options{Witness: true})
	n1, n2, w := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	n2.binary = old
	u.must(u.lab.Form(u.ctx))
	u.connected()

	links, notes := u.measureNetwork(n1)
	if len(links) != 4 || !strings.Contains(notes, "the agent on n2 is too old") {
		t.Errorf("%d links, and %s", len(links), notes)
	}
	for _, l := range links {
		if l.RoundTrip == 0 || (l.BytesPerSecond != 0) != (l.From == "n1" && l.To == "n2") {
			t.Errorf("%+v", l)
		}
	}
	if links, notes = u.measureNetwork(w); len(links) != 2 || !strings.Contains(notes, "a witness may not") {
		t.Errorf("on the witness: %d links, and %s", len(links), notes)
	}
	u.says(n1, 1, "the agent on n2 is too old", "alert", "test", "--all")

	n2.Kill(syscall.SIGTERM)
	u.must(n2.Wait(u.ctx))
	u.comesToSay(n1, "node n2 is unreachable")
	if links, notes = u.measureNetwork(n1); len(links) != 4 || !strings.Contains(notes, "n2 is unreachable") || links[0].Level != "warning" {
		t.Errorf("with n2 down: %d links, and %s", len(links), notes)
	}
}
