package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// halfFault is a fault of one node's network that some of its messages survive.
type halfFault struct {
	name    string
	begin   func(n *Network, node uint64)
	gradual bool // it takes several probes to notice
}

func halfFaults() []halfFault {
	port := func(p Port) func(*Network, uint64) { return func(n *Network, node uint64) { n.SetPort(node, p) } }
	oneWay := func(in bool) func(*Network, uint64) {
		return func(n *Network, node uint64) {
			for other := uint64(1); other <= 5; other++ {
				if in {
					n.Cut(other, node)
				} else {
					n.Cut(node, other)
				}
			}
		}
	}
	return []halfFault{
		{"large packets are lost", port(Port{MaxBytes: 8950}), false},
		{"a third of the packets is lost", port(Port{Loss: 0.33}), true},
		{"a hundredth of the speed", port(Port{BytesPerSecond: 1_250_000}), true},
		{"it cannot receive", oneWay(true), false},
		{"it cannot send", oneWay(false), false},
		{"frozen with open connections", (*Network).Hang, false},
	}
}

// repair ends any halfFault.
func (n *Network) repair(node uint64) {
	n.SetPort(node, Port{})
	n.Rejoin(node)
	n.Heal(node, node)
	n.WakeUp(node)
}

const guestBytes = 128 << 10

// Goal: whatever is half broken about one node, in any role, guests on the healthy ones continue within 10 s. The node does not stay the
// primary and does not become it again. Status says what is wrong, and is OK again after the repair. Node 4 has no replica.
func TestHalfBroken(t *testing.T) {
	t.Parallel()
	for i, fault := range halfFaults() {
		for _, role := range []string{"primary", "secondary"} {
			if testing.Short() && (i > 0 || role != "primary") {
				continue
			}
			t.Run(fault.name+"/"+role, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { playHalfBroken(t, 3410+uint64(i), fault, role == "primary") })
			})
		}
	}
}

func playHalfBroken(t *testing.T, seed uint64, fault halfFault, primary bool) {
	c := New(t, seed, 3)
	vol := c.Volume("v")
	f := c.create(vol, "f")
	c.Join("node4", c.token())
	if primary {
		c.Transfer(vol, 1)
	} else {
		c.Transfer(vol, 2)
	}
	c.awaitOK(4)
	guests := c.startGuests(vol, f, guestBytes, 500*time.Millisecond, 1, 2, 3, 4)
	defer guests.stop()
	defer c.Net.repair(1)
	time.Sleep(time.Second)

	fault.begin(c.Net, 1)
	time.Sleep(mostWait + time.Second)
	guests.mustContinue(mostWait, 2, 3, 4)
	term := c.status(2).Volumes[0].Term
	time.Sleep(mostWait)
	guests.mustContinue(100*time.Millisecond, 2, 3, 4)
	st := c.status(2)
	if v := st.Volumes[0]; v.Primary == "node1" || v.Term != term || st.Cluster.Primary == "node1" {
		t.Errorf("%s leads the volume in term %d, after term %d, and %s the cluster", v.Primary, v.Term, term, st.Cluster.Primary)
	}
	if st.Health.Verdict == replica.OK || c.blockers(2, 3) == "" {
		t.Errorf("node 3 may stop but for %q, and node 2 says %+v", c.blockers(2, 3), st.Health)
	}
	c.Net.repair(1)
	c.awaitOK(2)
}

// Goal: the same beside a witness. The node that would win a split is node 1, so a fault of its link to node 2 alone is no fault of a role.
func TestHalfBroken_Witness(t *testing.T) {
	t.Parallel()
	for i, fault := range halfFaults() {
		for _, roles := range [][2]uint64{{2, 2}, {2, 1}, {1, 1}, {1, 2}, {theWitness, 1}} { // the faulty node, and the primary
			faulty, primary := roles[0], roles[1]
			if testing.Short() && (i > 0 || faulty != 2) {
				continue
			}
			t.Run(fmt.Sprintf("%s/node %d/primary %d", fault.name, faulty, primary), func(t *testing.T) {
				t.Parallel()
				withPair(t, 3420+uint64(i), func(t *testing.T, p pair) {
					p.Transfer(p.vol, primary)
					p.awaitOK(1)
					guests := p.startGuests(p.vol, p.f, guestBytes, 500*time.Millisecond, 1, 2)
					defer guests.stop()
					defer p.Net.repair(faulty)
					fault.begin(p.Net, faulty)
					time.Sleep(mostWait + 3*time.Second)
					guests.mustContinue(mostWait, servedBesideWitness(fault, faulty)...)
					p.Net.repair(faulty)
					p.awaitOK(1)
				})
			})
		}
	}
}

// servedBesideWitness returns the nodes whose guests have to continue. The witness gets only small messages, so it cannot tell which of the
// two nodes loses large ones: that is a split.
func servedBesideWitness(fault halfFault, faulty uint64) []uint64 {
	if faulty == 1 && fault.name == halfFaults()[0].name {
		return []uint64{1}
	}
	return slices.DeleteFunc([]uint64{1, 2}, func(id uint64) bool { return id == faulty })
}

// Goal: a primary that can send but not receive does not lock the other two out, whenever the fault begins between two heartbeats.
func TestWitness_DeafPrimary(t *testing.T) {
	t.Parallel()
	for i := range 7 {
		if testing.Short() && i > 0 {
			break
		}
		withPair(t, 3430+uint64(i), func(t *testing.T, p pair) {
			guests := p.startGuests(p.vol, p.f, blockBytes, 20*time.Millisecond, 1, 2)
			defer guests.stop()
			defer p.Net.repair(1)
			time.Sleep(time.Second + time.Duration(i)*15*time.Millisecond)
			p.Net.Cut(2, 1)
			p.Net.Cut(theWitness, 1)
			time.Sleep(mostWait + time.Second)
			guests.mustContinue(mostWait, 2)
		})
	}
}

// Goal: entries that a primary has queued on its slow link before it steps down do not delay the election. They take 13 s to arrive.
func TestHalfBroken_QueuedEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 3442, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.Transfer(vol, 1)
		c.Net.SetPort(1, Port{BytesPerSecond: 250_000})
		var crowd sync.WaitGroup
		defer crowd.Wait()
		for range 50 {
			crowd.Go(func() { _, _ = c.Do(1, vol, writeOp(f, 0, make([]byte, 32<<10)), time.Second) }) // it may give up
			time.Sleep(5 * time.Millisecond)
		}
		guests := c.startGuests(vol, f, blockBytes, 100*time.Millisecond, 2)
		defer guests.stop()
		time.Sleep(mostWait + time.Second)
		guests.mustContinue(mostWait, 2)
		c.Net.repair(1)
	})
}

// Goal: with the link between two of three nodes cut, the third becomes the primary, and the guests of all three continue. It also
// stays the primary if it would otherwise hand over: every majority includes it, so another primary would only block more guests.
func TestHalfBroken_OneLink(t *testing.T) {
	t.Parallel()
	for name, trouble := range map[string]func(*Cluster){
		"healthy":     func(*Cluster) {},
		"slow log":    func(c *Cluster) { c.slowDisk(3, 300*time.Millisecond) },
		"nearly full": func(c *Cluster) { c.LimitFreeSpace(3, 200<<20) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 3440, 3)
				vol := c.Volume("v")
				f := c.create(vol, "f")
				c.Transfer(vol, 1)
				guests := c.startGuests(vol, f, blockBytes, 100*time.Millisecond, 1, 2, 3)
				defer guests.stop()
				defer c.Net.repair(1)
				time.Sleep(time.Second)
				trouble(c)
				time.Sleep(3 * time.Second)
				c.Net.Cut(1, 2)
				c.Net.Cut(2, 1)
				time.Sleep(mostWait + time.Second)
				guests.mustContinue(mostWait, 1, 2, 3)
				before := c.status(3).Volumes[0]
				time.Sleep(mostWait)
				if now := c.status(3).Volumes[0]; now.Primary != "node3" || now.Term != before.Term {
					t.Errorf("%s leads in term %d, after %s in term %d", now.Primary, now.Term, before.Primary, before.Term)
				}
				c.mustReport(3, replica.Warning, "link-cut", "node1 and node2 are running and do not reach each other")
			})
		})
	}
}

// Goal: a fault that all nodes share causes no election, since no other primary would do better: reads and small writes continue.
func TestHalfBroken_Everywhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 3441, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		term := c.status(1).Volumes[0].Term
		for id := range uint64(3) {
			c.Net.SetPort(id+1, Port{MaxBytes: 8950})
		}
		guests := c.startGuests(vol, f, blockBytes, 100*time.Millisecond, 1, 2, 3)
		defer guests.stop()
		time.Sleep(20 * time.Second)
		guests.mustContinue(100*time.Millisecond, 1, 2, 3)
		if now := c.status(1).Volumes[0].Term; now != term {
			t.Errorf("term %d has followed term %d", now, term)
		}
		c.mustReport(1, replica.Warning, "link-faulty", "the link between node2 and node3 loses large packets")
	})
}

// Goal: with only the link between the two nodes with data cut, all volumes go to the same one, whether they are in use or not, and it
// serves them when the other one is fenced.
func TestWitness_Split(t *testing.T) {
	t.Parallel()
	for winner, order := range map[uint64][]string{1: nil, 2: {"NODE2", "node1"}} {
		withPair(t, 3450+winner, func(t *testing.T, p pair) {
			vols := []volume.ID{p.vol}
			for i, name := range []string{"busy", "idle1", "idle2"} {
				vols = append(vols, p.Volume(name))
				p.must(p.Node(1).Transfer(context.Background(), name, fmt.Sprint("node", 2-i%2)))
			}
			p.Node(1).SetSplitOrder(order)
			p.Node(2).SetSplitOrder(order)
			p.awaitOK(1)
			first := p.startGuests(vols[0], p.f, blockBytes, 50*time.Millisecond, 1, 2)
			defer first.stop()
			second := p.startGuests(vols[1], p.create(vols[1], "f"), blockBytes, 50*time.Millisecond, 1, 2)
			defer second.stop()
			time.Sleep(time.Second)
			p.Net.Cut(1, 2)
			p.Net.Cut(2, 1)
			time.Sleep(mostWait + time.Second)
			st, name := p.status(winner), fmt.Sprint("node", winner)
			if st.Cluster.Primary != name || st.Cluster.SplitWinner != name ||
				slices.ContainsFunc(st.Volumes, func(v replica.VolumeStatus) bool { return v.Primary != name }) {
				t.Errorf("want all on %s: %+v, %+v", name, st.Cluster, st.Volumes)
			}
			p.Crash(3 - winner)
			time.Sleep(2 * time.Second)
			first.mustContinue(mostWait, winner)
			second.mustContinue(mostWait, winner)
			if res, err := p.Do(winner, vols[2], createOp("after", volume.RequestID{}), time.Second); err != nil || res.Err != volume.OK {
				t.Errorf("a volume that was idle: %v, errno %d", err, res.Err)
			}
		})
	}
}

// Goal: the node that would win a split takes nothing away when it returns after a while and finds the link cut.
func TestWitness_SplitAfterOutage(t *testing.T) {
	t.Parallel()
	withPair(t, 3455, func(t *testing.T, p pair) {
		p.Transfer(p.vol, 2)
		p.awaitOK(1)
		p.Crash(1)
		time.Sleep(15 * time.Second)
		p.Net.Cut(1, 2)
		p.Net.Cut(2, 1)
		p.Start(1)
		time.Sleep(15 * time.Second)
		p.writes(2, 2)
	})
}

// advertiseFallbacks puts all running nodes on the second network too.
func (c *Cluster) advertiseFallbacks() {
	for id, m := range c.nodes {
		if n := c.Node(uint64(id) + 1); n != nil {
			c.must(n.AdvertiseFallbacks([]string{Fallback(m.opt.Advertise)}))
		}
	}
	time.Sleep(2 * time.Second)
}

func (c *Cluster) onFallback(from, to uint64) bool {
	return slices.ContainsFunc(c.Node(from).Known().Nodes[to-1].LinkList(), func(l replica.LinkStatus) bool { return l.InUse && l.Fallback })
}

// Goal: with a second network the guests of all nodes continue. Traffic moves there within 3 s, stays while the preferred link comes and
// goes, and moves back when that is stable. A node that restarts meanwhile finds the others.
func TestFallback(t *testing.T) {
	t.Parallel()
	for i, fault := range []Port{{Down: true}, {MaxBytes: 8950}} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 3460+uint64(i), 3)
			vol := c.Volume("v")
			f := c.create(vol, "f")
			c.Transfer(vol, 1)
			c.advertiseFallbacks()
			c.Restart(3)
			c.advertiseFallbacks()
			if c.awaitOK(1); c.onFallback(1, 3) || c.onFallback(3, 1) {
				t.Fatal("a restart has moved traffic to the fallback link")
			}
			guests := c.startGuests(vol, f, guestBytes, 500*time.Millisecond, 1, 2, 3)
			defer guests.stop()
			c.Net.SetPort(1, fault)
			time.Sleep(3 * time.Second)
			if !c.onFallback(1, 2) || !c.onFallback(2, 1) || c.onFallback(2, 3) {
				t.Errorf("after 3 s: %+v", c.status(2).Nodes)
			}
			for range 3 {
				time.Sleep(3 * time.Second)
				c.Net.SetPort(1, Port{})
				time.Sleep(4 * time.Second)
				c.mustReport(3, replica.Warning, "link-fallback", "traffic between node1 and node2 uses a fallback link")
				c.Net.SetPort(1, fault)
			}
			guests.mustContinue(5*time.Second, 1, 2, 3)
			if primary := c.status(1).Volumes[0].Primary; primary == "node1" {
				t.Error("the primary stays on the node that has only fallback links")
			}
			c.Restart(1)
			c.advertiseFallbacks()
			c.waitUpToDate(vol)
			c.Net.SetPort(1, Port{})
			c.awaitOK(1)
			guests.mustContinue(5*time.Second, 1, 2, 3)
		})
	}
}

// Goal: a resync over a fallback link keeps to its limit even while writes wait for it.
func TestFallback_LimitsResync(t *testing.T) {
	t.Parallel()
	withResync(t, 3465, func(c *Cluster, vol volume.ID, f volume.Attr) {
		c.advertiseFallbacks()
		c.Net.SetPort(3, Port{Down: true})
		time.Sleep(3 * time.Second)
		c.Crash(2)
		guests := c.startGuests(vol, f, blockBytes, 100*time.Millisecond, 1)
		defer guests.stop()
		time.Sleep(40 * time.Second)
		if took := guests.takeLongest(1); took < 12*time.Second || took > 35*time.Second {
			c.t.Errorf("a write has waited %s for about 5 MiB at 256 KiB/s", took)
		}
	}, func(o *replica.Options) { o.FallbackResyncBytesPerSecond = 256 << 10 })
}
