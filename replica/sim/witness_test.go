package sim

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/group"
	"trinas/replica/transport"
	"trinas/replica/volume"
	"trinas/test/need"
)

const (
	theWitness = 3
	farWay     = 25 * time.Millisecond // there, and as much back
)

// addWitness has one join that is so far away, and returns when it votes.
func (c *Cluster) addWitness(far time.Duration) uint64 {
	c.t.Helper()
	id := c.JoinWitness(1, fmt.Sprintf("node%d", len(c.nodes)+1), c.token())
	c.Net.SetFar(id, far)
	time.Sleep(3 * time.Second)
	return id
}

// status is what a node says once it has heard the others, as an agent does every few seconds.
func (c *Cluster) status(node uint64) replica.Status {
	c.Node(node).Gather(context.Background())
	return c.Node(node).Known()
}

func (c *Cluster) awaitMargin(node uint64) {
	c.t.Helper()
	c.awaitSaid(node, "one more node may fail")
}

// awaitSaid waits until a node's margin begins with words.
func (c *Cluster) awaitSaid(node uint64, words string) {
	c.t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(10 * time.Millisecond) {
		st := c.status(node)
		if strings.HasPrefix(st.Margin.String(), words) {
			return
		}
		if time.Now().After(end) {
			c.t.Fatalf("node %d says %q, want %q: %+v", node, st.Margin, words, st)
		}
	}
}

// pair is two nodes and a far witness, with a file in a volume whose primary is node 1.
type pair struct {
	*Cluster
	vol volume.ID
	f   volume.Attr
}

const pairBlocks = 50

func withPair(t *testing.T, seed uint64, play func(t *testing.T, p pair), adjust ...func(*replica.Options)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := pair{Cluster: New(t, seed, 2, adjust...)}
		p.addWitness(farWay)
		p.vol = p.Volume("v")
		p.f = p.create(p.vol, "f")
		p.Transfer(p.vol, 1)
		p.writes(1, 1)
		p.awaitMargin(1)
		play(t, p)
	})
}

func (p pair) writes(node uint64, content byte) {
	p.t.Helper()
	if done := p.fill(node, p.vol, p.f, pairBlocks, content); done != pairBlocks {
		p.t.Fatalf("%d of %d writes through node %d were acknowledged", done, pairBlocks, node)
	}
}

func (p pair) has(node uint64, content byte) {
	p.t.Helper()
	if got := p.count(node, p.vol, p.f, pairBlocks, content); got != pairBlocks {
		p.t.Fatalf("node %d reads %d of %d blocks as they were written", node, got, pairBlocks)
	}
}

func (p pair) standsStill(node uint64) {
	p.t.Helper()
	if _, err := p.Do(node, p.vol, readOp(p.f, 0, 4096), 15*time.Second); err == nil {
		p.t.Fatalf("node %d serves, and may lack what was acknowledged", node)
	}
}

// Goal: either node with data may be lost in any way: the other one has all, guests wait for a short while, and no later write waits for the
// witness. Once the node is back, the other one may be lost.
func TestWitness_DataNodeLost(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for _, tt := range []struct {
		name string
		lost uint64
		how  func(*Cluster, uint64)
		most time.Duration
	}{
		{"primary crashes", 1, (*Cluster).Crash, 550 * time.Millisecond},
		{"secondary crashes", 2, (*Cluster).Crash, 100 * time.Millisecond},
		{"primary stands still", 1, (*Cluster).Pause, 1300 * time.Millisecond},
		{"secondary stands still", 2, (*Cluster).Pause, 1200 * time.Millisecond},
		{"secondary's disk hangs", 2, func(c *Cluster, id uint64) { c.nodes[id-1].trouble.pause() }, 1200 * time.Millisecond},
	} {
		for seed := range uint64(3) {
			t.Run(tt.name, func(t *testing.T) {
				withPair(t, 2500+seed, func(t *testing.T, p pair) {
					left := 3 - tt.lost
					time.Sleep(time.Duration(seed) * 37 * time.Millisecond)
					p.writes(left, 1)
					tt.how(p.Cluster, tt.lost)
					if pause := p.longestWrite(left, p.vol, p.f, time.Second); pause > tt.most {
						t.Errorf("guests wait for %s, want %s at most", pause, tt.most)
					}
					p.has(left, 1)
					if took := p.longestWrite(left, p.vol, p.f, 11*time.Second); took >= farWay {
						t.Errorf("a write takes %s: it waits for the witness", took)
					}
					p.writes(left, 2)
					if m := p.status(left).Margin; m.MayFail != 0 || !strings.Contains(m.Reason, fmt.Sprintf("node%d is", tt.lost)) {
						t.Errorf("status says %q", m)
					}
					p.Crash(tt.lost)
					p.Start(tt.lost)
					p.awaitMargin(left)
					p.Crash(left)
					p.has(tt.lost, 2)
				})
			})
		}
	}
}

// Goal: a secondary that is much slower than the witness has all that was acknowledged, and is elected.
func TestWitness_SlowSecondary(t *testing.T) {
	t.Parallel()
	withPair(t, 2510, func(t *testing.T, p pair) {
		p.slowDisk(2, 200*time.Millisecond)
		p.writes(1, 2)
		p.Crash(1)
		p.Crash(2)
		p.Start(2)
		p.has(2, 2)
	})
}

// Goal: only status shows that the witness is lost. Without it, one disk acknowledges no write, and
// the primary does not act on the witness's last list of reachable nodes.
func TestWitness_Lost(t *testing.T) {
	t.Parallel()
	var steppedDown atomic.Int32
	withPair(t, 2511, func(t *testing.T, p pair) {
		p.Crash(theWitness)
		if took := p.longestWrite(2, p.vol, p.f, 5*time.Second); took > 5*time.Millisecond {
			t.Errorf("a write takes %s", took)
		}
		p.awaitSaid(1, "no node may fail: node3 is not connected")
		p.Crash(2)
		if p.fill(1, p.vol, p.f, 1, 2) != 0 {
			t.Error("one node alone acknowledges a write")
		}
		p.Start(theWitness)
		p.writes(1, 3)
		if n := steppedDown.Load(); n > 0 {
			t.Errorf("node 1 stepped down %d times in favour of a node that had crashed", n)
		}
	}, func(o *replica.Options) { o.Log = slog.New(counter{event: "primary-steps-down", lines: &steppedDown}) })
}

// Goal: the primary continues alone only once the witness's disk has the leave, and not for long when it hears the witness no more. A
// witness whose disk fails shows in status before it is needed.
func TestWitness_Leave(t *testing.T) {
	t.Parallel()
	withPair(t, 2512, func(t *testing.T, p pair) {
		p.nodes[theWitness-1].trouble.set(func(t *trouble) { t.log = true })
		p.awaitSaid(1, "no node may fail: node3 does not vote for v")
		p.mustBe(1, theWitness, replica.Unfit, "cannot store its votes")
		p.Crash(2)
		acknowledged := make(chan int, 1)
		go func() { acknowledged <- p.fill(1, p.vol, p.f, 1, 2) }()
		if time.Sleep(2 * time.Second); len(acknowledged) > 0 {
			t.Error("a write was answered before the witness had its mark")
		}
		p.nodes[theWitness-1].trouble.clear()
		p.writes(1, 3)

		p.Net.Hang(theWitness)
		time.Sleep(1100 * time.Millisecond)
		if p.fill(1, p.vol, p.f, 1, 4) != 0 {
			t.Error("a primary that hears nobody acknowledges a write")
		}
	})
}

// staleSurvivor has node 1 write alone, and all lose their power. Node 2 and the witness start.
func (p pair) staleSurvivor() {
	p.t.Helper()
	p.Crash(2)
	p.writes(1, 2)
	p.Crash(1)
	p.Crash(theWitness)
	p.Start(2)
	p.Start(theWitness)
	p.standsStill(2)
	for _, node := range []uint64{2, theWitness} {
		p.awaitSaid(node, "no node may fail: volume v waits for node1, which alone has its newest writes")
	}
}

// Goal: a node that lacks what was acknowledged is never elected, and all say for whom they wait. That one needs only the witness.
func TestWitness_StaleSurvivor(t *testing.T) {
	t.Parallel()
	withPair(t, 2513, func(t *testing.T, p pair) {
		p.staleSurvivor()
		if s, err := p.Node(2).Service(context.Background(), "v"); err != nil || s.Serving || !s.CutOff || !strings.Contains(s.Reason, "start node1") {
			t.Errorf("the plugin is told %+v, %v", s, err)
		}
		p.Crash(2)
		p.Start(1)
		p.has(1, 2)
	})
}

// Goal: people can have such a node continue, and are told what it may lack. The lost one is turned away, also by the witness alone, and with a new
// node the volume is whole again.
func TestWitness_Forced(t *testing.T) {
	t.Parallel()
	withPair(t, 2514, func(t *testing.T, p pair) {
		lastWhole := time.Now()
		p.staleSurvivor()
		if o := p.survive(2, []string{"node1"}).Volumes[0]; o.Fate != replica.Forced || o.Since.After(lastWhole) {
			t.Errorf("%+v, and writes since %s are missing", o, lastWhole)
		}
		p.has(2, 1)
		p.writes(2, 3)
		time.Sleep(time.Second)
		p.Crash(2)
		p.Start(1)
		p.dismissed(1)
		p.Crash(1)
		p.Start(2)

		token, err := p.Node(2).NewToken(context.Background(), "")
		if err != nil {
			t.Fatal(err)
		}
		fourth := p.JoinThrough(2, "node4", token)
		p.awaitMargin(2)
		p.Crash(2)
		p.has(fourth, 3)
	})
}

// Goal: force is refused where the witness has elected the survivor.
func TestWitness_NothingToForce(t *testing.T) {
	t.Parallel()
	withPair(t, 2515, func(t *testing.T, p pair) {
		p.Crash(1)
		time.Sleep(3 * time.Second)
		p.refuses(2, []string{"node1"}, "a majority is left")
	})
}

// Goal: a witness that comes from an old backup, and has forgotten that one node went on alone, does not elect the other one. It counts again
// by itself.
func TestWitness_Restored(t *testing.T) {
	t.Parallel()
	withPair(t, 2516, func(t *testing.T, p pair) {
		p.Kill(theWitness)
		old := p.Backup(theWitness)
		p.Start(theWitness)
		p.awaitMargin(1)
		time.Sleep(time.Second)
		p.Crash(2)
		p.writes(1, 2)
		p.Crash(1)
		p.Crash(theWitness)
		p.Restore(theWitness, old)
		p.Start(theWitness)
		p.Start(2)
		p.standsStill(2)

		p.Start(1)
		p.wait("the witness's return", func() bool { return p.regained(theWitness) })
		p.awaitMargin(1)
		p.Crash(1)
		p.has(2, 2)
	})
}

// Goal: of a backup that was made while a node ran nobody can tell by its life. Such a witness has the mark again with the next heartbeat, and
// such a secondary is not elected.
func TestWitness_RestoredUnnoticed(t *testing.T) {
	t.Parallel()
	for _, node := range []uint64{theWitness, 2} {
		withPair(t, 2517, func(t *testing.T, p pair) {
			synctest.Wait()
			old := p.Backup(node)
			if node == theWitness {
				p.Crash(2)
			}
			p.writes(1, 2)
			time.Sleep(11 * time.Second)
			p.Crash(node)
			p.Restore(node, old)
			if node == theWitness {
				p.Start(theWitness)
				time.Sleep(time.Second)
			}
			p.Crash(1)
			p.Start(2)
			p.standsStill(2)
		})
	}
}

// Goal: a witness that has lost its votes does not start, and says what to do.
func TestWitness_VotesLost(t *testing.T) {
	t.Parallel()
	withPair(t, 2518, func(t *testing.T, p pair) {
		p.Crash(theWitness)
		for _, gone := range []bool{false, true} {
			p.spoil(theWitness, group.VotesFile, gone)
			if err := p.open(theWitness); err == nil || !strings.Contains(err.Error(), "trinas node replace node3") {
				t.Errorf("file gone %t: %v", gone, err)
			}
		}
	})
}

// Goal: a witness is sent no entries, and no more when guests write much; it has no secret and gets no file, also after the keys were renewed.
func TestWitness_GetsNothing(t *testing.T) {
	t.Parallel()
	withPair(t, 2519, func(t *testing.T, p pair) {
		var messages atomic.Int64
		p.Net.Listen(listener{message: func(_, to uint64, m transport.Message) {
			if to == theWitness {
				if messages.Add(1); len(m.Raft.GetEntries()) > 0 || m.Raft.GetSnapshot() != nil {
					t.Errorf("the witness is sent %v", m.Raft.GetType())
				}
			}
		}})
		began := time.Now()
		p.fill(1, p.vol, p.f, 2000, 2)
		if most := 2 * int64(time.Since(began)/(100*time.Millisecond)+1); messages.Load() > most {
			t.Errorf("%d messages, and the heartbeats of two groups are %d", messages.Load(), most)
		}
		ctx := context.Background()
		p.gather()
		if err := p.Node(1).RenewKeys(ctx); err != nil {
			t.Fatal(err)
		}
		p.awaitRenewed()
		for node, want := range map[uint64]bool{1: true, theWitness: false} {
			if state, err := content(p.nodes[node-1].disk.FS(), stateFiles[0]); err != nil || strings.Contains(string(state), "PRIVATE KEY") != want {
				t.Errorf("node %d: %v; has the authority's key: %t", node, err, !want)
			}
		}
		if _, err := p.Do(theWitness, p.vol, readOp(p.f, 0, 4096), time.Second); err != replica.ErrWitness {
			t.Errorf("a read through the witness: %v", err)
		}
		for kind := range byte(32) {
			if _, err := p.Node(1).Call(ctx, theWitness, []byte{kind}, nil); group.IsCall(kind) && err != replica.ErrWitness {
				t.Errorf("call %d of the witness: %v", kind, err)
			}
		}
	})
}

// Goal: a volume takes what both nodes with data have space for, whatever the witness has.
func TestWitness_Room(t *testing.T) {
	t.Parallel()
	withPair(t, 2520, func(t *testing.T, p pair) {
		p.limit(theWitness, 4<<20)
		p.limit(1, 4<<30)
		p.limit(2, 1<<30)
		time.Sleep(2 * time.Second)
		if free := p.status(1).Volumes[0].FreeBytes; free < 700<<20 || free > 768<<20 {
			t.Errorf("%d MiB are free, want 1 GiB less the reserve", free>>20)
		}
		p.mustBe(1, theWitness, replica.Healthy, "")
	})
}

// Goal: where two replicas differ, the one that goes with its checksums is right.
func TestWitness_Verify(t *testing.T) {
	t.Parallel()
	for _, bad := range []uint64{1, 2} {
		withPair(t, 2521, func(t *testing.T, p pair) {
			time.Sleep(time.Second)
			p.damage(bad, p.vol, p.f, 5000, "rot")
			found := p.verify(1, p.vol, true).Findings
			if len(found) != 1 || !found[0].Repaired || fmt.Sprint(found[0].Nodes) != fmt.Sprintf("[node%d]", bad) {
				t.Errorf("node %d is damaged; found %+v", bad, found)
			}
			p.equalDigests(p.vol)
			p.has(1, 1)
		})
	}
}

// Goal: while the secondary does not reach the witness the primary must not fail, and all say so, though it is in touch with both.
func TestWitness_Apart(t *testing.T) {
	t.Parallel()
	withPair(t, 2522, func(t *testing.T, p pair) {
		p.Net.Cut(2, theWitness)
		p.awaitSaid(1, "no node may fail: node2 does not reach node3")
		p.awaitSaid(2, "no node may fail: node3 is not connected")
		p.Net.Heal(2, theWitness)
		p.awaitMargin(1)
	})
}

// Goal: where both nodes campaign, the vote of a witness behind a slow link is waited for, and not lost to a second election.
func TestWitness_SlowLink(t *testing.T) {
	t.Parallel()
	withPair(t, 2522, func(t *testing.T, p pair) {
		p.Net.SetFar(theWitness, 120*time.Millisecond)
		time.Sleep(time.Second)
		p.writes(1, 1)
		before := p.status(1).Volumes[0].Term
		p.Crash(1)
		p.Start(1)
		p.writes(2, 2)
		if elections := p.status(2).Volumes[0].Term - before; elections != 1 {
			t.Errorf("%d elections", elections)
		}
	})
}

// Goal: status that is asked for again and again does not fill the witness's link.
func TestWitness_StatusPolled(t *testing.T) {
	t.Parallel()
	withPair(t, 2523, func(t *testing.T, p pair) {
		for _, node := range []uint64{1, theWitness} {
			p.statusTook(node)
			if _, took := p.statusTook(node); took >= 5*time.Millisecond {
				t.Errorf("node %d asks over the slow link again, and waits %s", node, took)
			}
		}
	})
}
