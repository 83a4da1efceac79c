// Package parttest lets a test run one part of a node in virtual time, without Raft and without other
// nodes. The test gives the cluster state and the other nodes' reports, and looks at what the part does.
//
// Only tests may import it. Floor 3.
package parttest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/call"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// Node holds what most parts need from node 1.
type Node struct {
	*env.Env
	Mem     *disk.Mem
	Cluster *catalog.Catalog
	Peers   *peers.Table
	Net     *Network

	// Unreachable, if set, is the error of everything that needs the cluster's majority.
	Unreachable error
	// Proposed lists the commands that the part has committed.
	Proposed []cluster.Command

	journal bytes.Buffer
}

// Members returns a cluster state with the nodes n1, n2 and so on, and the volumes.
func Members(count uint64, volumes ...cluster.Volume) cluster.State {
	s := cluster.State{Format: cluster.FirstFormat, Name: "office", NextNode: count + 1, Volumes: volumes}
	for id := uint64(1); id <= count; id++ {
		s.Nodes = append(s.Nodes, cluster.Member{ID: id, Name: fmt.Sprint("n", id), Address: fmt.Sprintf("192.0.2.%d:7370", id)})
	}
	return s
}

// Run calls test with a node that has the given cluster state. All other members answer at first.
func Run(t *testing.T, s cluster.State, test func(*testing.T, *Node)) {
	synctest.Test(t, func(t *testing.T) {
		n, began := &Node{Mem: disk.NewMem(1), Net: &Network{Reports: map[uint64]*status.Report{}}}, time.Now().Add(-time.Hour)
		n.Env = env.New(env.Env{Self: 1, Name: "n1", ClusterName: s.Name, Disk: n.Mem.FS(), Log: slog.New(slog.NewTextHandler(&n.journal, nil)),
			Clock: func() time.Duration { return time.Since(began) }, WallClock: time.Now})
		defer n.Wait()
		defer n.Cancel()
		if err := cluster.Write(n.Disk, cluster.Saved{Index: 100, Term: 1, State: s}); err != nil {
			t.Fatal(err)
		}
		machine, _, err := cluster.Open(n.Disk, n.Name)
		if err != nil {
			t.Fatal(err)
		}
		n.Cluster = catalog.New(machine, clusterLog{n}, n.Closing())
		n.Peers = peers.New(peers.Config{Env: n.Env, Cluster: n.Cluster, Net: n.Net, Gathered: func() {}})
		for _, m := range n.Peers.Follow() {
			n.Net.Reports[m.ID] = &status.Report{}
			peers.AnnounceFeatures(n.Net.Reports[m.ID])
		}
		test(t, n)
	})
}

// Events counts the journal's entries of one event, once all goroutines wait.
func (n *Node) Events(name string) int {
	synctest.Wait()
	return len(regexp.MustCompile(` event=`+name+`\s`).FindAllString(n.journal.String(), -1))
}

// clusterLog commits each entry at once.
type clusterLog struct{ n *Node }

func (l clusterLog) CatchUp(context.Context) error { return l.n.Unreachable }

func (l clusterLog) Commit(_ context.Context, entry []byte) (uint64, volume.Errno, error) {
	var c cluster.Command
	if err := cmp.Or(l.n.Unreachable, json.Unmarshal(entry, &c)); err != nil {
		return 0, 0, err
	}
	l.n.Proposed = append(l.n.Proposed, c)
	index, term := l.n.Cluster.Applied()
	res, err := l.n.Cluster.Apply(index+1, term, entry)
	return index + 1, res.Err, err
}

// Network stands in for the transport. A node is connected if it has a report.
type Network struct{ Reports map[uint64]*status.Report }

// Connected reports whether the node has a report.
func (w *Network) Connected(to uint64) bool { return w.Reports[to] != nil }

// Reached is the same as Connected.
func (w *Network) Reached(by uint64) bool { return w.Connected(by) }

// Tried reports that every node has been dialled.
func (w *Network) Tried(uint64) bool { return true }

// Call answers the request for a report, and no other.
func (w *Network) Call(_ context.Context, to uint64, parts ...[]byte) ([]byte, error) {
	if !w.Connected(to) || parts[0][0] != call.Status {
		return nil, fmt.Errorf("node %d does not answer call %d", to, parts[0][0])
	}
	return json.Marshal(w.Reports[to])
}

// WantError fails the test unless the text of err contains want. An empty want stands for no error.
func WantError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want %q", err, want)
	}
}
