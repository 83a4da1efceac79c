package clustercmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
)

// movingCluster stands in for an agent. Each move lasts for one status.
type movingCluster struct {
	mu      sync.Mutex
	st      replica.Status
	moves   []string
	stalled bool
	onMove  func()
}

// newMovingCluster has the volumes a to d, of 200 GiB each, on n1 to n3. n4 is empty.
func newMovingCluster() *movingCluster {
	c := &movingCluster{onMove: func() {}}
	for i, free := range []uint64{200, 200, 200, 1000} {
		c.st.Nodes = append(c.st.Nodes, replica.NodeStatus{Name: fmt.Sprint("n", i+1), Connected: true,
			Pools: &[]replica.PoolStatus{{Name: replica.DefaultPool, TotalBytes: 1000 << 30, FreeBytes: free << 30}}})
	}
	for _, name := range []string{"a", "b", "c", "d"} {
		v := replica.VolumeStatus{Name: name, Primary: "n1", UsedBytes: 200 << 30}
		for _, n := range c.st.Nodes[:3] {
			v.Replicas = append(v.Replicas, replica.ReplicaStatus{Node: n.Name, State: replica.UpToDate})
		}
		c.st.Volumes = append(c.st.Volumes, v)
	}
	return c
}

func (c *movingCluster) serve(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.Method == http.MethodGet {
		_ = json.NewEncoder(w).Encode(control.Status{Status: &c.st})
		c.finishMoves()
		return
	}
	var m struct{ From, To string }
	_ = json.NewDecoder(r.Body).Decode(&m)
	v := &c.st.Volumes[slices.IndexFunc(c.st.Volumes, func(v replica.VolumeStatus) bool { return strings.Contains(r.URL.Path, "/"+v.Name+"/") })]
	v.Leaving, v.Replicas = []string{m.From}, append(v.Replicas, replica.ReplicaStatus{Node: m.To, State: replica.SyncTarget})
	if c.stalled {
		v.Replicas[3].State = replica.Outdated
	}
	c.moves = append(c.moves, v.Name+" "+m.From+">"+m.To)
	c.onMove()
	fmt.Fprint(w, "{}")
}

func (c *movingCluster) finishMoves() {
	pool := func(node string) *replica.PoolStatus { return &c.st.Nodes[node[1]-'1'].PoolList()[0] }
	for i := range c.st.Volumes {
		if v := &c.st.Volumes[i]; len(v.Leaving) > 0 && !c.stalled {
			pool(v.Leaving[0]).FreeBytes += v.UsedBytes
			pool(v.Replicas[3].Node).FreeBytes -= v.UsedBytes
			v.Replicas[3].State = replica.UpToDate
			v.Replicas = slices.DeleteFunc(v.Replicas, func(r replica.ReplicaStatus) bool { return r.Node == v.Leaving[0] })
			v.Leaving = nil
		}
	}
}

func (c *movingCluster) made() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Join(c.moves, ", ")
}

// applyRebalance runs --apply without any patience.
func applyRebalance(ctx context.Context, socket string) error {
	r := &rebalancer{client: control.NewClient(socket), line: base.NewProgress(nil, true)}
	defer r.client.Close()
	_, err := r.apply(ctx)
	return err
}

// Goal: the plan changes nothing, an interrupted run begins no further move, and the next run makes the rest.
func TestRebalance(t *testing.T) {
	c := newMovingCluster()
	ctx, interrupt := context.WithCancel(t.Context())
	c.onMove = interrupt
	socket := clitest.StandIn(t, c.serve)
	out, err := clitest.Run(t, "volume", "rebalance", "--socket", socket)
	if t.Log(out); err != nil || !strings.Contains(out, "add --apply") || c.made() != "" {
		t.Fatalf("%v, and the moves %q", err, c.made())
	}
	if err := applyRebalance(ctx, socket); err == nil || c.made() != "a n1>n4" {
		t.Fatalf("interrupted: %v, after the moves %q", err, c.made())
	}
	out, err = clitest.Run(t, "volume", "rebalance", "--apply", "--json", "--socket", socket)
	var result rebalanceResult
	if err := errors.Join(err, json.Unmarshal([]byte(out), &result)); err != nil || !result.Applied || len(result.Moves) != 2 || c.made() != "a n1>n4, b n2>n4, c n3>n4" {
		t.Errorf("%v, %s, and the moves %q", err, out, c.made())
	}
	for flag, words := range map[string]string{"--from=": "is empty", "--from=n9": "no node is named", "--pool=hdd": "no pool is named"} {
		if _, err := clitest.Run(t, "volume", "rebalance", "--apply", flag, "--socket", socket); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%s: %v", flag, err)
		}
	}
}

// Goal: --apply ends with the cause if a move copies nothing, or if the next one is no longer safe.
func TestRebalance_Obstacles(t *testing.T) {
	stalled, unsafe := newMovingCluster(), newMovingCluster()
	stalled.stalled = true
	unsafe.onMove = func() { unsafe.st.Volumes[1].Replicas[0].State = replica.Outdated }
	for words, c := range map[string]*movingCluster{"no replica of a is being synchronized": stalled, "volume b on n1 is Outdated": unsafe} {
		if err := applyRebalance(t.Context(), clitest.StandIn(t, c.serve)); err == nil || !strings.Contains(err.Error(), words) || c.made() != "a n1>n4" {
			t.Errorf("%v, after the moves %q; want %q", err, c.made(), words)
		}
	}
}
