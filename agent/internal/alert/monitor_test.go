package alert

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

const (
	three   = "n1 n2 n3"
	soon    = testDelay + 3*tick    // a lasting verdict has been sent by then
	forever = testInterval + 2*soon // every message that is due has been sent by then
)

// Goal: each lasting change gives one message. A worse verdict is sent after the delay, and a
// better one after the interval.
func TestMonitor_OncePerChange(t *testing.T) {
	simulate(t, three, func(c *testCluster) {
		c.kill("n3")
		c.expect(testDelay - 2*tick)
		m := c.expect(5*tick, "n1 WARNING")[0]
		if m.Previous != replica.OK || m.Cluster != "office" || m.Problems[0].Text != "n3 is unreachable" {
			t.Errorf("%+v", m)
		}
		c.setFault("n1", replica.Critical)
		c.expect(soon, "n1 CRITICAL")
		c.setFault("n1", "")
		c.start("n3")
		c.expect(testInterval - soon)
		c.expect(soon, "n1 OK")
		c.expect(forever)
		if !c.logged("event=alert-sent") {
			t.Error("no event")
		}
	})
}

// Goal: a problem that is new, that affects a further guest or that returns gives one message, although
// the verdict stays. Such messages are batched and limited. Changing figures and repairs give none.
func TestMonitor_NewProblems(t *testing.T) {
	simulate(t, three, func(c *testCluster) {
		have := func(problems ...replica.Problem) { c.set(three, func(n *testNode) { n.further = problems }) }
		overdue := func(guests string) replica.Problem {
			return replica.Problem{Severity: replica.Warning, Check: "copy-overdue", Text: "copies are overdue: " + guests, Guests: guests}
		}
		c.setFault(three, replica.Warning)
		c.expect(soon, "n1 WARNING")
		have(overdue("100"))
		c.expect(testInterval / 2)
		have(overdue("100 101"), replica.Problem{Severity: replica.Warning, Text: "a clock is off by 7s"})
		m := c.expect(forever, "n1 WARNING")[0]
		if len(m.New) != 2 || !strings.HasSuffix(m.subject(), "copies are overdue: 100 101 (and 2 more)") || !strings.Contains(m.body(), "a new problem") {
			t.Errorf("%s\n%s", m.subject(), m.body())
		}
		have(overdue("101"), replica.Problem{Severity: replica.Warning, Text: "a clock is off by 9s"})
		c.expect(forever)
		have(overdue("101 102"))
		c.expect(3 * tick)
		have(overdue("101"))
		c.expect(forever)
		have(overdue("100 101"))
		c.expect(soon, "n1 WARNING")
		c.shutDown(three)
		c.start(three)
		c.expect(forever)
	})
}

// Goal: blips send nothing, neither in a healthy cluster nor in a degraded one.
func TestMonitor_Blips(t *testing.T) {
	simulate(t, three, func(c *testCluster) {
		blips := func(usual, blip replica.Verdict) {
			for range 7 {
				c.setFault(three, blip)
				c.expect(6 * time.Second)
				c.setFault(three, usual)
				c.expect(time.Minute)
			}
		}
		blips("", replica.Critical)
		c.setFault(three, replica.Warning)
		c.expect(soon, "n1 WARNING")
		blips(replica.Warning, "")
		blips(replica.Warning, replica.Critical)
	})
}

// Goal: a verdict that flaps is reported even if it never lasts, the messages are limited, and the
// last one has the final verdict.
func TestMonitor_Flapping(t *testing.T) {
	const intervals = 4
	for half, final := range map[time.Duration]replica.Verdict{
		10 * time.Second: replica.OK, 40 * time.Second: replica.Warning, time.Minute: replica.Critical,
	} {
		simulate(t, three, func(c *testCluster) {
			for range intervals * testInterval / (2 * half) {
				c.setFault("n2", replica.Critical)
				time.Sleep(half)
				c.setFault("n2", "")
				time.Sleep(half)
			}
			during := c.take(0)
			if len(during) == 0 || len(during) > 2*intervals {
				c.t.Fatalf("every %s: %d messages", half, len(during))
			}
			c.setFault("n2", final)
			all := append(during, c.take(forever)...)
			if last := all[len(all)-1]; last.Verdict != final {
				t.Errorf("every %s: the last message is %s, want %s", half, last.Verdict, final)
			}
			c.expect(forever)
		})
	}
}

// Goal: the death of the sender is reported, and so is its return.
func TestMonitor_SenderDies(t *testing.T) {
	simulate(t, three, func(c *testCluster) {
		c.kill("n1")
		c.expect(soon, "n2 WARNING")
		c.expect(forever)
		c.start("n1")
		if sent := c.take(forever); len(sent) != 1 || sent[0].Verdict != replica.OK {
			t.Errorf("%+v", sent)
		}
	})
}

// Goal: the last node reports the loss of the majority before Proxmox HA would reset it, even right
// after another message. That node may be a witness.
func TestMonitor_NoMajority(t *testing.T) {
	for _, last := range []string{"n3", "w"} {
		simulate(t, "n1 n2 "+last, func(c *testCluster) {
			c.kill("n2")
			c.expect(soon, "n1 WARNING")
			c.kill("n1")
			c.expect(soon, last+" CRITICAL")
			c.expect(forever)
			c.start("n1 n2")
			if sent := c.take(forever); len(sent) != 1 || sent[0].Verdict != replica.OK {
				t.Errorf("%+v", sent)
			}
		})
	}
}

// Goal: each side of a partition sends its verdict. Afterwards one message says which is true, even
// if that is the verdict of one side.
func TestMonitor_Partition(t *testing.T) {
	for _, after := range []replica.Verdict{replica.OK, replica.Warning, replica.Critical} {
		simulate(t, three, func(c *testCluster) {
			c.setLinks("n1", "n2 n3", true)
			c.expect(soon, "n1 CRITICAL", "n2 WARNING")
			c.expect(forever)
			c.setFault("n1", replica.Critical) // it takes a moment to recover
			c.setLinks("n1", "n2 n3", false)
			c.expect(3 * tick)
			c.setFault(three, after)
			c.expect(forever, "n1 "+string(after))
		})
	}
}

// Goal: nodes that see different verdicts send one message with the worst, even if two of them hear
// each other only through the third.
func TestMonitor_VerdictsDiffer(t *testing.T) {
	simulate(t, three, func(c *testCluster) {
		c.setLinks("n1", "n2", true)
		c.setFault("n2", replica.Critical)
		m := c.expect(forever, "n1 CRITICAL")[0]
		if !slices.ContainsFunc(m.Problems, func(p replica.Problem) bool { return p.Text == "a fault: on n2" }) {
			t.Errorf("%+v", m.Problems)
		}
	})
}

// Goal: restarts neither repeat nor drop a message.
func TestMonitor_Restarts(t *testing.T) {
	simulate(t, three, func(c *testCluster) {
		restart := func(names string) {
			c.shutDown(names)
			time.Sleep(3 * time.Second)
			c.start(names)
			time.Sleep(15 * time.Second)
		}
		for name := range strings.FieldsSeq(three) {
			restart(name)
		}
		c.expect(forever)

		c.setFault(three, replica.Warning)
		for range 10 {
			restart("n1") // a crash loop
		}
		c.expect(forever, "n2 WARNING")
		for name := range strings.FieldsSeq(three) {
			restart(name)
		}
		restart(three)
		c.set("n1", func(n *testNode) { n.disk = disk.NewMem(2).FS() })
		restart("n1")
		c.expect(forever)

		c.setFault(three, "")
		restart(three)
		c.expect(forever, "n1 OK")
	})
}

// Goal: a message is sent once if its sender is stopped or killed during the delivery.
func TestMonitor_StopDuringDelivery(t *testing.T) {
	for _, tt := range []struct {
		takes time.Duration
		stop  func(*testCluster, string)
		want  string
	}{
		{stopGrace / 2, (*testCluster).shutDown, "n1 WARNING"},
		{sendTimeout, (*testCluster).shutDown, "n2 WARNING"},
		{sendTimeout, (*testCluster).kill, "n2 WARNING"},
	} {
		simulate(t, three, func(c *testCluster) {
			c.set("n1", func(n *testNode) { n.sendTime = tt.takes })
			c.setFault(three, replica.Warning)
			c.awaitAttempt("n1")
			began := time.Now()
			if tt.stop(c, "n1"); time.Since(began) > stopGrace+tick/10 {
				t.Errorf("the stop took %s", time.Since(began))
			}
			// The absence of n1 is a problem of its own, which may get a further message.
			sent := slices.DeleteFunc(c.take(forever), func(m Message) bool { return len(m.New) == 1 && m.New[0].Text == "n1 is unreachable" })
			if len(sent) != 1 || sent[0].Node+" "+string(sent[0].Verdict) != tt.want {
				t.Errorf("%+v, want one from %s", sent, tt.want)
			}
		})
	}
}

// Goal: a node that becomes the sender does not repeat what another one is still delivering.
// Method: n1 becomes ready at every moment around the start of n2's slow delivery. The two hear
// each other only through n3, and so late.
func TestMonitor_HandOver(t *testing.T) {
	for offset := time.Duration(0); offset < tick; offset += 100 * time.Millisecond {
		simulate(t, three, func(c *testCluster) {
			c.set(three, func(n *testNode) { n.sendTime = 10 * time.Second })
			time.Sleep(offset)
			c.shutDown("n1")
			c.setLinks("n1", "n2", true)
			c.start("n1")
			if sent := c.take(2 * soon); len(sent) != 1 {
				t.Errorf("offset %s: %+v", offset, sent)
			}
		})
	}
}

// Goal: if a delivery fails or times out, the next node sends. If all fail, they retry with growing
// pauses, and say why.
func TestMonitor_DeliveryFails(t *testing.T) {
	simulate(t, three, func(c *testCluster) {
		c.set("n1", func(n *testNode) { n.sendTime, n.sendErr = sendTimeout, errors.New("it hangs") })
		c.set("n2", func(n *testNode) { n.sendErr = errors.New("no sendmail") })
		c.setFault(three, replica.Warning)
		c.expect(soon+sendTimeout+2*tick, "n3 WARNING")
		c.expect(forever)
		if !c.logged(`event=alert-failed err="it hangs"`) {
			t.Error("no event")
		}

		c.set("n3", func(n *testNode) { n.sendErr, n.attempts = errors.New("queue is full"), 0 })
		c.setFault(three, replica.Critical)
		c.expect(2 * lastRetry)
		c.set("n3", func(n *testNode) {
			if n.sendErr = nil; n.attempts < 5 || n.attempts > 7 {
				t.Errorf("%d attempts", n.attempts)
			}
		})
		n3 := c.node("n3").monitor
		if r := n3.Check(c.t.Context()); !strings.Contains(r.Error, "queue is full") {
			t.Errorf("after a failure: %+v", r)
		}
		c.expect(lastRetry+sendTimeout+2*tick, "n3 CRITICAL")
		if r := n3.Check(c.t.Context()); r.Error != "" {
			t.Errorf("after a success: %+v", r)
		}
	})
}

// Goal: older agents, nodes without alerts and agents that hang do not keep the others from
// sending.
func TestMonitor_NodesThatCannotSend(t *testing.T) {
	simulate(t, "n1 n2 n3 n4 n5", func(c *testCluster) {
		c.shutDown("n1 n2")
		c.set("n1", func(n *testNode) { n.old = true })
		c.set("n2", func(n *testNode) { n.passive = true })
		c.start("n1 n2")
		frozen := make(chan struct{})
		defer close(frozen)
		c.set("n3", func(n *testNode) { n.frozen = frozen })
		c.expect(time.Minute)
		c.setFault("n2", replica.Warning)
		c.expect(soon, "n4 WARNING")
	})
}

// Goal: a witness leaves the sending to the data nodes, and its verdict does not count for them.
func TestMonitor_Witness(t *testing.T) {
	simulate(t, "w n1 n2", func(c *testCluster) {
		c.setFault("w", replica.Critical)
		c.expect(forever)
		c.setFault("w", "")
		c.kill("n1")
		c.expect(forever, "n2 WARNING")
		c.start("n1")
		c.take(forever)

		c.setLinks("w", "n1 n2", true)
		c.expect(forever, "w CRITICAL", "n1 WARNING")
		c.setLinks("w", "n1 n2", false)
		c.expect(forever, "n1 OK")
	})
}

// Goal: a test message does not count as the report of a verdict.
func TestMonitor_Test(t *testing.T) {
	simulate(t, three, func(c *testCluster) {
		c.setFault(three, replica.Warning)
		if r := c.node("n1").monitor.Test(c.t.Context()); r != (Report{Node: "n1", Target: "the test"}) {
			t.Errorf("%+v", r)
		}
		if !c.expect(0, "n1 WARNING")[0].Test || c.expect(soon, "n1 WARNING")[0].Test {
			t.Error("the test message is not marked, or the real one is")
		}
	})
}

// Goal: the record of a witness cannot suppress a message of the data nodes.
func TestRecord_Witness(t *testing.T) {
	ours := record{Verdict: replica.OK}.after(1, replica.OK, time.Now())
	claimed := ours.after(1, replica.Critical, time.Now()).after(3, replica.Critical, time.Now().Add(time.Hour))
	merged, _ := ours.mergeWitness(3, claimed)
	if merged.Verdict != replica.OK || !merged.Disputed || merged.Time != ours.Time || merged.Versions[1] != ours.Versions[1] {
		t.Errorf("%+v", merged)
	}
}

// Goal: health reports an alert only if no node could deliver it, and then until a delivery succeeds.
func TestMonitor_Undelivered(t *testing.T) {
	simulate(t, "a b c", func(c *testCluster) {
		reporting := func() (nodes string) {
			for _, n := range c.nodes {
				if len(n.monitor.Problems()) > 0 {
					nodes += n.Name
				}
			}
			return nodes
		}
		c.set("a b", func(n *testNode) { n.sendErr = errors.New("refused") })
		c.setFault("a", replica.Warning)
		for range 2 * testDelay / time.Second {
			if time.Sleep(time.Second); reporting() != "" {
				t.Fatalf("%s reports a failure although c can send", reporting())
			}
		}
		c.expect(0, "c WARNING")

		c.set("c", func(n *testNode) { n.sendErr = errors.New("refused") })
		c.setFault("a", replica.Critical)
		c.expect(3 * testDelay)
		c.setFault("a", replica.Warning)
		if c.expect(time.Hour); reporting() != "abc" {
			t.Fatalf("%q report the lost alert", reporting())
		}
		c.set("a b c", func(n *testNode) { n.sendErr = nil })
		if c.node("a").monitor.Test(c.t.Context()); reporting() != "bc" {
			t.Errorf("after a test on a, %q report it", reporting())
		}
		c.setFault("a", "")
		if c.take(lastRetry); reporting() != "" {
			t.Errorf("after a message, %q report it", reporting())
		}
	})
}

// Goal: an alert says so if any node takes part in a drill, and a later one does not.
func TestMonitor_Drill(t *testing.T) {
	simulate(t, "a b c", func(c *testCluster) {
		c.set("c", func(n *testNode) { n.drilling, n.fault = true, replica.Warning })
		if m := c.expect(2*testDelay, "a WARNING")[0]; !strings.Contains(m.subject(), "] during a drill: WARNING") {
			t.Errorf("the subject is %q", m.subject())
		}
		c.set("c", func(n *testNode) { n.drilling = false })
		c.expect(testInterval)
		c.setFault("c", replica.Critical)
		if m := c.expect(2*testDelay, "a CRITICAL")[0]; m.Drill {
			t.Errorf("the subject is %q", m.subject())
		}
	})
}
