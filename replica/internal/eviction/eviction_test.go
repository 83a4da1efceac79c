package eviction

import (
	"encoding/json"
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/cluster"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/local"
	"trinas/replica/internal/parttest"
	"trinas/replica/transport"
)

// A node obeys a notice of its removal, permanently and without having voted. The exception is a node that
// was declared lost, and has been part of a majority since.
func TestGuard(t *testing.T) {
	const declaredLost = 1000
	for name, c := range map[string]struct {
		notice       farewell
		peerMajority int64
		evicted      bool
	}{
		"removed":                          {farewell{ID: 1}, declaredLost + 1, true},
		"another node was removed":         {farewell{ID: 3}, 0, false},
		"declared lost":                    {farewell{ID: 1, Lost: true, Fork: declaredLost}, declaredLost - 1, true},
		"declared lost, but in a majority": {farewell{ID: 1, Lost: true, Fork: declaredLost}, declaredLost + 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			parttest.Run(t, parttest.Members(3), func(t *testing.T, n *parttest.Node) {
				n.Net.Reports[3].Majority = c.peerMajority
				votes := 0
				guard := New(Config{Env: n.Env, Cluster: n.Cluster, Peers: n.Peers, Replicas: &local.Table{}, Net: n.Net,
					LastQuorum: lastquorum.Open(n.Env, n.Cluster, time.Second),
					Next:       func(_ uint64, ms []transport.Message) bool { votes += len(ms); return false }})
				guard.Send(3, []transport.Message{{Group: cluster.Group, Raft: &raftpb.Message{Type: raftpb.MsgVote.Enum()}}})
				notice, err := json.Marshal(c.notice)
				if err != nil || votes != 0 {
					t.Fatalf("%d votes were sent before the peers were dialled (%v)", votes, err)
				}
				guard.Dismissed(2, notice)
				guard.ReleaseVotes()

				n.Mem.Crash()
				_, refused := errors.AsType[*RemovedError](Check(n.Mem.FS(), datadir.Identity{}))
				if halted := n.Err() != nil; guard.Evicted() != c.evicted || halted != c.evicted || refused != c.evicted || (votes == 0) != c.evicted {
					t.Errorf("evicted %t, halted %t, the next start refused %t, %d votes; want evicted %t", guard.Evicted(), halted, refused, votes, c.evicted)
				}
			})
		})
	}
}
