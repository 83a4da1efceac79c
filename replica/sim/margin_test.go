package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

const (
	// probeWait is how long a write or a cluster change may take after a stop. A failover takes less.
	probeWait = 6 * time.Second
	// settleTime is how long the nodes get to notice a fault, or to take back a restarted node.
	settleTime = 4 * time.Second
)

// marginCase is a cluster with one volume, in which one node after the other is stopped.
type marginCase struct {
	*Cluster
	t       *testing.T
	vol     volume.ID
	file    volume.Attr
	slot    uint64 // the next 64 KiB of file that are unwritten
	witness uint64 // 0 if there is none
	victim  uint64 // the data node that has the fault, at first a secondary; 0 if there is none
	release func() // ends a fault that would keep the victim from stopping
}

// layout is the size of a cluster.
type layout struct {
	dataNodes int
	witness   bool
}

// marginFault is a state of the cluster, and the layouts in which it is tested.
type marginFault struct {
	name   string
	in     func(layout) bool
	inject func(*marginCase)
}

func marginFaults() []marginFault {
	always := func(layout) bool { return true }
	// Beside five data nodes a witness has no part, so few states are worth their time there.
	witness := func(l layout) bool { return l.witness && l.dataNodes < 5 }
	replicated := func(l layout) bool { return l.dataNodes > 2 && !l.witness || l.dataNodes > 1 && witness(l) }
	spareNode := func(l layout) bool { return l.dataNodes == 4 }
	return []marginFault{
		{"all well", always, func(*marginCase) {}},
		{"node down", replicated, func(c *marginCase) { c.Crash(c.victim) }},
		{"witness down", witness, func(c *marginCase) { c.Crash(c.witness) }},
		{"node and witness down", func(l layout) bool { return l.witness && l.dataNodes > 1 }, func(c *marginCase) {
			c.Crash(c.witness)
			c.Crash(c.victim)
		}},
		{"node full", replicated, func(c *marginCase) { c.limit(c.victim, 100*mib) }},
		{"witness low on space", witness, func(c *marginCase) { c.limit(c.witness, 2*mib) }},
		{"witness disk failed", witness, func(c *marginCase) {
			c.nodes[c.witness-1].trouble.set(func(t *trouble) { t.log = true })
			time.Sleep(10 * time.Second) // until it has to renew its positions
		}},
		{"replica failed", replicated, func(c *marginCase) {
			c.Restart(c.victim) // it writes a checkpoint
			c.damageCheckpoint(c.victim, c.vol)
		}},
		{"replica catching up", replicated, func(c *marginCase) {
			c.Crash(c.victim)
			c.stallResync(func() { c.Start(c.victim) })
		}},
		{"replica moving", spareNode, (*marginCase).stallMove},
		{"node joining", func(l layout) bool { return l.dataNodes < 5 }, func(c *marginCase) {
			c.must(c.candidate("ghost").join("ghost", c.token()))
		}},
		{"node down, and the others report no voters", spareNode, func(c *marginCase) {
			for _, id := range c.running() {
				c.Net.SetOlder(id, true)
			}
			c.Crash(c.victim)
		}},
	}
}

// Goal: the margin, health and ok-to-stop predict what happens when a node stops. Method: in each
// layout and state, every running node is asked about every other. Then each node is stopped in turn,
// and a write to new blocks and a change of the cluster state must succeed exactly if predicted.
func TestMargin_AgreesWithStops(t *testing.T) {
	t.Parallel()
	for dataNodes := 1; dataNodes <= 5; dataNodes++ {
		for _, witness := range []bool{false, true} {
			for _, fault := range marginFaults() {
				if !fault.in(layout{dataNodes, witness}) || testing.Short() && dataNodes != 3 {
					continue
				}
				t.Run(fmt.Sprintf("%d nodes, witness %t, %s", dataNodes, witness, fault.name), func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) {
						c := newMarginCase(t, dataNodes, witness)
						defer func() { c.release() }()
						fault.inject(c)
						c.stopEachNode()
					})
				})
			}
		}
	}
}

// newMarginCase starts a cluster whose volume has five replicas if there are five data nodes, and
// otherwise the default number.
func newMarginCase(t *testing.T, dataNodes int, witness bool) *marginCase {
	c := &marginCase{t: t, release: func() {}}
	c.Cluster = New(t, 4605, dataNodes, func(o *replica.Options) { o.LogBytes = 3 << 20 })
	if witness {
		c.witness = c.addWitness(time.Millisecond)
	}
	replicas := 0
	if dataNodes == 5 {
		replicas = 5
	}
	v, err := c.Node(1).CreateVolume(t.Context(), "v", replicas)
	c.must(err)
	c.vol, c.file = v.ID, c.create(v.ID, "f")
	c.writeSlots(1, c.vol, c.file, 1, 0)
	time.Sleep(time.Second)
	c.slot = 1
	for _, r := range c.status(1).Volumes[0].Replicas {
		if r.Role == "secondary" {
			_, err := fmt.Sscanf(r.Node, "node%d", &c.victim)
			c.must(err)
		}
	}
	return c
}

// stallResync writes more than the log holds, and then calls begin, which must make the victim fetch
// that data. The victim's resync is blocked until c.release is called.
func (c *marginCase) stallResync(begin func()) {
	c.slot = 96
	c.writeSlots(c.dataNode(), c.vol, c.file, int(c.slot), 1)
	time.Sleep(2 * time.Second)
	m, released := c.nodes[c.victim-1], make(chan struct{})
	c.release = sync.OnceFunc(func() { close(released) })
	m.disk.OnOp(func(op, name string, off, n int64) error {
		if strings.HasPrefix(op, "write") && strings.Contains(name, "/objects/") && off >= mib { // a start replays the first slot
			<-released
		}
		return m.trouble.hook(op, name, off, n)
	})
	begin()
	c.wait("the start of the resync", func() bool { return len(c.Node(c.victim).Summary().Resyncs) > 0 })
}

// stallMove moves the victim's replica to the data node that has none, which becomes the victim.
func (c *marginCase) stallMove() {
	from := c.Node(c.victim).Name()
	for _, id := range c.running() {
		if id != c.witness && !c.hasData(id, c.vol) {
			c.victim = id
		}
	}
	c.stallResync(func() { c.must(c.Node(1).MoveVolume(c.t.Context(), "v", from, c.Node(c.victim).Name())) })
}

// running returns the nodes that are up. The victim comes last, because its fault may end with its stop.
func (c *marginCase) running() (ids []uint64) {
	for id := uint64(1); id <= uint64(len(c.nodes)); id++ {
		if c.Node(id) != nil && id != c.victim {
			ids = append(ids, id)
		}
	}
	if c.victim != 0 && c.Node(c.victim) != nil {
		ids = append(ids, c.victim)
	}
	return ids
}

// dataNode returns a running data node, or 0 if there is none.
func (c *marginCase) dataNode() uint64 {
	for _, id := range c.running() {
		if id != c.witness {
			return id
		}
	}
	return 0
}

func (c *marginCase) stopEachNode() {
	time.Sleep(settleTime)
	margin, survivesAll := c.status(c.dataNode()).Margin, true
	for _, id := range c.running() {
		survivesAll = c.stopAndRestart(id) && survivesAll
	}
	if survivesAll != (margin.MayFail > 0) {
		c.t.Errorf("status said %q; the cluster survived the stop of each node: %t", margin, survivesAll)
	}
}

// stopAndRestart compares the predictions for one node's stop with its effect. It reports whether
// both the volume and the cluster state continued.
func (c *marginCase) stopAndRestart(id uint64) bool {
	before := c.status(c.dataNode())
	volumeBlocked, clusterBlocked := c.askAllNodes(id, before.Margin)
	if id == c.victim {
		c.release()
	}
	c.Crash(id)
	wrote, changed := c.probe()
	// ok-to-stop lists only what the stop itself would block, and health lists what is blocked already.
	critical := before.Health.Verdict == replica.Critical
	if wrote == volumeBlocked && (wrote || !critical) {
		c.t.Errorf("stop of node %d: ok-to-stop predicted a blocked volume: %t; a write succeeded: %t", id, volumeBlocked, wrote)
	}
	if changed == clusterBlocked && (changed || !critical) && c.dataNode() != 0 {
		c.t.Errorf("stop of node %d: ok-to-stop predicted a blocked cluster state: %t; a change succeeded: %t", id, clusterBlocked, changed)
	}
	if (before.Margin.MayFail > 0 || before.Health.Verdict == replica.OK) && !(wrote && changed) {
		c.t.Errorf("stop of node %d: status said %q and %s; a write succeeded: %t, a change: %t", id, before.Margin, before.Health.Verdict, wrote, changed)
	}
	for _, survivor := range c.running() {
		if got := hasProblem(c.status(survivor), "no-majority"); got == changed && survivor != c.witness {
			c.t.Errorf("stop of node %d: node %d reports no majority: %t; a change succeeded: %t", id, survivor, got, changed)
		}
		if changed && c.Node(survivor).Summary().Minority {
			c.t.Errorf("stop of node %d: node %d tells HA that it is in a minority, but a change succeeded", id, survivor)
		}
	}
	c.Start(id)
	time.Sleep(settleTime)
	return wrote && changed
}

// askAllNodes returns the prediction of ok-to-stop for a node. Every running node must make the same
// prediction, and must have the given margin.
func (c *marginCase) askAllNodes(id uint64, margin replica.Margin) (volumeBlocked, clusterBlocked bool) {
	for i, asked := range c.running() {
		blockers, err := c.Node(asked).StopBlockers(c.t.Context(), fmt.Sprint("node", id))
		c.must(err)
		vol := slices.ContainsFunc(blockers, func(b replica.Blocker) bool { return b.Volume == "v" })
		state := slices.ContainsFunc(blockers, func(b replica.Blocker) bool { return b.Volume == "" })
		if i == 0 {
			volumeBlocked, clusterBlocked = vol, state
		} else if vol != volumeBlocked || state != clusterBlocked {
			c.t.Errorf("stop of node %d: node %d predicts %v, unlike node %d", id, asked, blockers, c.running()[0])
		}
		if got := c.Node(asked).Known().Margin; got.MayFail != margin.MayFail {
			c.t.Errorf("node %d says %q, and another one %q", asked, got, margin)
		}
	}
	return volumeBlocked, clusterBlocked
}

// probe tries a write to new blocks and a change of the cluster state, both at the same time.
func (c *marginCase) probe() (wrote, changed bool) {
	node := c.dataNode()
	if node == 0 {
		return false, false
	}
	time.Sleep(2 * time.Second) // until the stopped node's free space no longer counts
	// A leader does not give up an entry that is in its log, so a call may return long after its deadline.
	op, n := writeOp(c.file, c.slot<<16, pattern(0)[:4096]), c.Node(node)
	c.slot++
	ctx, cancel := context.WithTimeout(context.Background(), probeWait)
	defer cancel()
	written, committed := make(chan bool, 1), make(chan bool, 1)
	go func() {
		var res volume.Result
		written <- n.Do(ctx, c.vol, &op, &res) == nil && res.Err == volume.OK
	}()
	go func() {
		_, err := n.NewToken(ctx, "")
		committed <- err == nil
	}()
	for range 2 {
		select {
		case wrote = <-written:
		case changed = <-committed:
		case <-ctx.Done():
		}
	}
	return wrote, changed
}

func hasProblem(st replica.Status, check string) bool {
	return slices.ContainsFunc(st.Health.Problems, func(p replica.Problem) bool { return p.Check == check })
}

// Goal: a witness without a vote does not count against the survivors. They are fit, and HA may move
// guests between them, for as long as they are a majority of the voters.
func TestMargin_WitnessWithoutVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 4606, 3)
		witness := c.addWitness(time.Millisecond)
		c.Volume("v")
		c.Crash(witness)
		c.Crash(3)
		time.Sleep(15 * time.Second)
		c.token()
		for node := uint64(1); node <= 2; node++ {
			c.mustBe(node, node, replica.Healthy, "")
			if s := c.Node(node).Summary(); s.Minority {
				t.Errorf("node %d with two of three voters: %+v", node, s)
			}
		}
		c.Start(witness)
		c.Crash(2)
		time.Sleep(15 * time.Second)
		c.mustBe(1, 1, replica.Unfit, "it reaches 1 of 3 nodes that vote")
		if s := c.Node(1).Summary(); !s.Minority {
			t.Errorf("with one of three voters and the witness: %+v", s)
		}
	})
}

// Goal: the count follows Raft's voters where they differ from what the number of nodes suggests. A
// witness gets its vote only once it is up, so four data nodes whose witness never got one are four
// voters.
func TestMargin_WitnessNotPromoted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 4607, 3)
		witness := c.addWitness(time.Millisecond)
		c.Crash(witness)
		c.Join("node5", c.token())
		time.Sleep(settleTime)
		c.Crash(2)
		c.Crash(3)
		time.Sleep(settleTime)
		c.Start(witness) // there is no leader that could promote it
		time.Sleep(15 * time.Second)
		c.mustBe(1, 1, replica.Unfit, "it reaches 2 of 4 nodes that vote")
		c.mustReport(1, replica.Critical, "no-majority", "")
		c.Start(2)
		c.awaitSaid(1, "no node may fail: node3 is not connected")
		c.awaitSaid(1, "one more node may fail: node3 is not connected")
	})
}
