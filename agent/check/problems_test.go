package check

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"trinas/replica"
)

// Goal: each lasting risk becomes one problem, and a sound host has none.
func TestProblems(t *testing.T) {
	const mount = "127.0.0.1:/vms /mnt/pve/vms nfs rw,vers=3,%s 0 0\n"
	for _, risky := range []bool{false, true} {
		s := subject()
		s.Member, s.AgentVersion, s.Limits.TableBytes = &replica.Membership{Node: "n1"}, "1.0", 100
		s.Probe = &replica.Probe{Peers: []replica.PeerProbe{{Version: "1.0"}, {Error: "unreachable"}}}
		files := map[string]string{"proc/self/mounts": fmt.Sprintf(mount, "hard"), "etc/systemd/system/multi-user.target.wants/trinas.service": "-> /nowhere"}
		var want []string
		if s.Config.Raft.ConfirmReads = !risky; risky {
			files = map[string]string{"proc/self/mounts": fmt.Sprintf(mount, "soft")}
			s.TableBytes, s.Probe.Peers[0].Version = 80, "0.9"
			want = []string{"unit-disabled", "mount-soft", "metadata-near-full", "reads-unconfirmed", "versions-differ"}
		}
		h := fakeHost(t, files)
		h.Run = func(context.Context, string, ...string) ([]byte, error) { return []byte("kvm\n"), nil }
		var got []string
		for _, p := range Problems(t.Context(), s, h) {
			got = append(got, p.Check)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the problems are %q, want %q", got, want)
		}
	}
}
