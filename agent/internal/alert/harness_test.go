package alert

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

const (
	testDelay    = 30 * time.Second
	testInterval = 5 * time.Minute
)

// testCluster is a set of Monitors in virtual time, on a fake network. A node's verdict follows
// from the nodes that it reaches, unless a test makes it worse.
type testCluster struct {
	t     *testing.T
	nodes []*testNode

	mu   sync.Mutex
	cut  map[[2]string]bool
	sent []Message
	// recorded has the changes in the cluster log, each as "NODE +TEXT" or "NODE -TEXT".
	recorded []string
	log      strings.Builder
}

// testNode is a Node and a Channel. Its fields are guarded by the cluster's mutex.
type testNode struct {
	*testCluster
	replica.NodeStatus
	disk    disk.FS
	monitor *Monitor // nil while the node is down
	stop    func()

	old      bool // its agent has no alerts
	drilling bool
	passive  bool              // Options.Passive
	fault    replica.Verdict   // a problem that only this node sees
	further  []replica.Problem // warnings beside it
	sendTime time.Duration
	sendErr  error
	attempts int
	frozen   chan struct{} // Known blocks until this is closed
}

// simulate runs test on a healthy cluster whose nodes have been up for a while. The node "w" is a
// witness.
func simulate(t *testing.T, names string, test func(c *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, cut: map[[2]string]bool{}}
		for i, name := range strings.Fields(names) {
			status := replica.NodeStatus{ID: uint64(i + 1), Name: name, Witness: name == "w"}
			c.nodes = append(c.nodes, &testNode{testCluster: c, NodeStatus: status, disk: disk.NewMem(1).FS(), sendTime: 50 * time.Millisecond})
		}
		defer c.stopAll()
		c.start(names)
		c.expect(testDelay + tick)
		test(c)
	})
}

func (c *testCluster) node(name string) *testNode {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *testNode) bool { return n.Name == name })]
}

// set changes the named nodes.
func (c *testCluster) set(names string, change func(n *testNode)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name := range strings.FieldsSeq(names) {
		change(c.node(name))
	}
}

func (c *testCluster) setFault(names string, v replica.Verdict) {
	c.set(names, func(n *testNode) { n.fault = v })
}

// setLinks cuts or repairs the links between node a and the others.
func (c *testCluster) setLinks(a, others string, cut bool) {
	c.set(others, func(b *testNode) { c.cut[[2]string{a, b.Name}], c.cut[[2]string{b.Name, a}] = cut, cut })
}

// start starts nodes a moment apart, so that their ticks differ.
func (c *testCluster) start(names string) {
	for name := range strings.FieldsSeq(names) {
		ctx, cancel := context.WithCancel(c.t.Context())
		var running sync.WaitGroup
		c.set(name, func(n *testNode) {
			m := NewMonitor(Options{Node: n, Channel: n, Passive: n.passive, Delay: testDelay, Interval: testInterval,
				Drilling: n.isDrilling, Disk: n.disk, Log: slog.New(slog.NewTextHandler(c, nil))})
			n.monitor, n.stop = m, func() { cancel(); running.Wait() }
			if !n.old {
				running.Go(func() { m.Run(ctx) })
			}
		})
		time.Sleep(300 * time.Millisecond)
	}
}

// shutDown stops nodes as systemctl does.
func (c *testCluster) shutDown(names string) {
	for name := range strings.FieldsSeq(names) {
		c.node(name).stop()
		c.set(name, func(n *testNode) { n.monitor = nil })
	}
}

// kill stops nodes, which can tell the others nothing more.
func (c *testCluster) kill(names string) {
	c.set(names, func(n *testNode) { n.monitor = nil })
	c.shutDown(names)
}

func (c *testCluster) stopAll() {
	for _, n := range c.nodes {
		n.stop()
	}
}

// expect lets time pass, and compares the messages since the last call, each as "NODE VERDICT".
func (c *testCluster) expect(wait time.Duration, want ...string) []Message {
	c.t.Helper()
	sent := c.take(wait)
	var got []string
	for _, m := range sent {
		got = append(got, fmt.Sprint(m.Node, " ", m.Verdict))
	}
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		c.t.Fatalf("the messages are %q, want %q", got, want)
	}
	return sent
}

// take lets time pass, and returns the messages since the last call.
func (c *testCluster) take(wait time.Duration) (sent []Message) {
	time.Sleep(wait)
	c.mu.Lock()
	defer c.mu.Unlock()
	sent, c.sent = c.sent, nil
	return sent
}

// Write receives the log of all nodes.
func (c *testCluster) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.log.Write(p)
}

func (c *testCluster) logged(words string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Contains(c.log.String(), words)
}

func (n *testNode) reaches(other *testNode) bool {
	return n.monitor != nil && other.monitor != nil && !n.cut[[2]string{n.Name, other.Name}]
}

func (n *testNode) Known() replica.Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	if frozen := n.frozen; frozen != nil {
		n.mu.Unlock()
		<-frozen
		n.mu.Lock()
	}
	st := replica.Status{Cluster: replica.ClusterStatus{Name: "office"}, Node: n.NodeStatus, Health: replica.ClusterHealth{Verdict: replica.OK}}
	add := func(v replica.Verdict, text string) {
		st.Health.Problems = append(st.Health.Problems, replica.Problem{Severity: v, Text: text})
		if v.Code() > st.Health.Verdict.Code() {
			st.Health.Verdict = v
		}
	}
	for _, other := range n.nodes {
		st.Nodes = append(st.Nodes, other.NodeStatus)
		if !n.reaches(other) {
			add(replica.Warning, other.Name+" is unreachable")
		}
	}
	if 2*len(st.Health.Problems) >= len(n.nodes) {
		add(replica.Critical, "no majority")
	}
	if n.fault != "" {
		add(n.fault, "a fault: on "+n.Name)
	}
	st.Health.Problems = append(st.Health.Problems, n.further...)
	return st
}

func (n *testNode) Ask(ctx context.Context, name, _ string, body []byte) ([]byte, error) {
	const transit = 80 * time.Millisecond
	time.Sleep(transit)
	defer time.Sleep(transit)
	n.mu.Lock()
	other := n.node(name)
	monitor, answers := other.monitor, n.reaches(other) && !other.old && !n.Witness
	n.mu.Unlock()
	if !answers {
		return nil, errors.New("no answer")
	}
	return exchangeTopic.Handler(monitor.answerExchange)(ctx, n.Name, body)
}

func (n *testNode) Send(ctx context.Context, m Message) (string, error) {
	n.mu.Lock()
	n.attempts++
	takes, err := n.sendTime, n.sendErr
	n.mu.Unlock()
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		return "", ctx.Err()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if err == nil {
		n.sent = append(n.sent, m)
	}
	return "the test", err
}

func (n *testNode) Check(context.Context) (string, error) { return "the test", nil }

func (n *testNode) isDrilling() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.drilling
}

func (n *testNode) Record(_ context.Context, changes []Change) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range changes {
		n.recorded = append(n.recorded, n.Name+map[bool]string{false: " +", true: " -"}[c.Ended]+c.Text)
	}
	return nil
}

// awaitAttempt returns once a delivery of the node is in flight.
func (c *testCluster) awaitAttempt(name string) {
	c.t.Helper()
	for range 10_000 {
		began := false
		if c.set(name, func(n *testNode) { began = n.attempts > 0 }); began {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	c.t.Fatalf("%s has not tried to send", name)
}
