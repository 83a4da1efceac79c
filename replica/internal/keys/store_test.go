package keys

import (
	"errors"
	"testing"
	"time"

	"trinas/replica/internal/datadir"
	"trinas/replica/internal/parttest"
	"trinas/replica/internal/status"
	"trinas/replica/transport"
)

// newStore returns the store of a node whose certificate is from a new CA.
func newStore(t *testing.T, n *parttest.Node) *Store {
	t.Helper()
	id := transport.ClusterID{1}
	ca, caKey, err1 := transport.NewCA(id, "office", time.Now())
	key, request, err2 := transport.NewKey()
	cert, err3 := transport.SignNode(ca, caKey, request, 1, id, time.Now())
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	return New(Config{Env: n.Env, Cluster: n.Cluster, Peers: n.Peers, Use: transport.Identity.Validate},
		datadir.Identity{Format: datadir.FormatOf(false), Cluster: id.String(), ClusterName: "office", Node: 1, Name: "n1",
			CA: string(ca), Cert: string(cert), Key: string(key)})
}

// The CA is replaced only if that locks no member out.
func TestRenew(t *testing.T) {
	for name, c := range map[string]struct {
		n2      *status.Report
		refusal string
	}{
		"it has reported its key":            {&status.Report{Keys: map[uint64]string{2: "two"}}, ""},
		"it is of the first release":         {&status.Report{}, "upgrade it"},
		"it is down, and its key is unknown": {nil, "the new keys would lock out"},
	} {
		t.Run(name, func(t *testing.T) {
			parttest.Run(t, parttest.Members(2), func(t *testing.T, n *parttest.Node) {
				n.Net.Reports[2] = c.n2
				k := newStore(t, n)
				before := k.Authority()
				parttest.WantError(t, k.Renew(t.Context()), c.refusal)
				if renewed := k.Authority() != before; renewed != (c.refusal == "") || renewed != (len(n.Proposed) == 1) {
					t.Errorf("renewed: %t, after the commands %+v", renewed, n.Proposed)
				}
			})
		})
	}
}

func TestStore_NeverReplacesAKey(t *testing.T) {
	parttest.Run(t, parttest.Members(2), func(t *testing.T, n *parttest.Node) {
		k := newStore(t, n)
		for _, key := range []string{"first", "second"} {
			n.Net.Reports[2].Keys = map[uint64]string{2: key}
			n.Peers.Gather(t.Context())
			parttest.WantError(t, k.update(), "")
		}
		n.Mem.Crash()
		if id, err := datadir.ReadIdentity(n.Mem.FS()); err != nil || id.Keys[2] != "first" {
			t.Errorf("the stored keys are %v (%v)", id.Keys, err)
		}
	})
}
