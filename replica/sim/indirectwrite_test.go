package sim

import (
	"bytes"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

const mib = 1 << 20

// largeEntries has the log take entries of 1 MiB, and keep hardly any in memory.
func largeEntries(o *replica.Options) { o.SegmentBytes, o.LogCacheBytes = 4*mib, 2*mib }

func mibOf(content int) []byte { return bytes.Repeat(pattern(content), 16) }

// restored is three nodes with an image of 5 MiB in a volume whose primary is node 1. What is added to it is written indirectly.
type restored struct {
	*Cluster
	vol  volume.ID
	f    volume.Attr
	want map[int]int // content, by MiB
}

func withRestored(t *testing.T, play func(t *testing.T, r restored), adjust ...func(*replica.Options)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := restored{Cluster: New(t, 2600, 3, append(adjust, largeEntries)...), want: map[int]int{}}
		r.vol = r.Volume("v")
		r.f = r.create(r.vol, "f")
		r.Transfer(r.vol, 1)
		r.writes(1, 0, 5, 1)
		time.Sleep(2 * time.Second)
		r.gather()
		play(t, r)
	})
}

func (r restored) writes(node uint64, from, to, content int) {
	r.t.Helper()
	for at := from; at < to; at++ {
		r.want[at] = 100*content + at
		if res, err := r.Do(node, r.vol, writeOp(r.f, uint64(at)*mib, mibOf(r.want[at])), 20*time.Second); err != nil || res.Err != volume.OK {
			r.t.Fatalf("write MiB %d: errno %d, %v", at, res.Err, err)
		}
	}
}

// whole finds all that was acknowledged, and the same on all nodes that run.
func (r restored) whole(through uint64) {
	r.t.Helper()
	for at, content := range r.want {
		if res, err := r.Do(through, r.vol, readOp(r.f, uint64(at)*mib, mib), 20*time.Second); err != nil || !bytes.Equal(res.Data, mibOf(content)) {
			r.t.Fatalf("MiB %d is not what was written: errno %d, %v", at, res.Err, err)
		}
	}
	r.equalDigests(r.vol)
}

func (c *Cluster) figures(node uint64) replica.VolumeStats {
	return c.Node(node).Stats().Volumes[0]
}

// onStage calls do once, when a primary next asks a secondary to stage a batch.
func (c *Cluster) onStage(do func()) {
	once := sync.OnceFunc(do)
	c.Net.Listen(listener{call: func(_, _ uint64, request []byte) {
		if request[0] == callStage {
			once()
		}
	}})
}

// Goal: large writes into holes leave next to nothing in the log, unless that is turned off, and outlast a loss of power everywhere.
func TestIndirectWrite_Once(t *testing.T) {
	t.Parallel()
	for _, off := range []bool{false, true} {
		withRestored(t, func(t *testing.T, r restored) {
			before := r.Node(2).Known().Log.Bytes
			r.writes(2, 5, 25, 1)
			if grown := r.Node(2).Known().Log.Bytes - before; grown > 4*mib != off {
				t.Errorf("turned off %t: the log has grown by %d MiB", off, grown/mib)
			}
			for _, all := range []func(uint64){r.Crash, r.Start} {
				for node := range uint64(3) {
					all(node + 1)
				}
			}
			r.whole(3)
			if found := r.verify(1, r.vol, false).Findings; len(found) > 0 {
				t.Errorf("%+v", found)
			}
		}, func(o *replica.Options) { o.LogAll = off })
	}
}

// Goal: the first large write of an idle volume is indirect, whichever heartbeat it follows.
func TestIndirectWrite_AfterIdle(t *testing.T) {
	t.Parallel()
	withRestored(t, func(t *testing.T, r restored) {
		for at := 5; at < 13; at++ {
			time.Sleep(2050 * time.Millisecond)
			before := r.figures(1).DepositedBytes
			if r.writes(1, at, at+1, 1); r.figures(1).DepositedBytes == before {
				t.Errorf("MiB %d has gone through the log", at)
			}
		}
	})
}

// Goal: a replica that lags gets entries whose bytes are in objects only; and a resync where these have changed, or are more than a log would hold.
func TestIndirectWrite_Lagging(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for name, tt := range map[string]struct {
		then    func(r restored)
		resyncs uint64
	}{
		"as written":  {func(restored) {}, 0},
		"overwritten": {func(r restored) { r.writes(1, 6, 7, 2) }, 1},
		"damaged":     {func(r restored) { r.damage(1, r.vol, r.f, 6*mib, "rot") }, 1},
		"far behind":  {func(r restored) { r.writes(1, 12, 50, 1) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withRestored(t, func(t *testing.T, r restored) {
				r.Crash(3)
				r.writes(1, 5, 12, 1)
				tt.then(r)
				r.Start(3)
				r.waitUpToDate(r.vol)
				if got := r.figures(3).Resyncs; got != tt.resyncs || r.figures(1).DepositedBytes < 7*mib {
					t.Errorf("%d resyncs, want %d; %d bytes were written indirectly", got, tt.resyncs, r.figures(1).DepositedBytes)
				}
				r.whole(3)
			}, func(o *replica.Options) { o.LogBytes = 40 * mib })
		})
	}
}

// Goal: a primary that has overwritten an indirect write knows after a crash that this is committed. It cannot send it, and else would never get on with
// a node that lacks it. Method: both entries are in its log before either is committed, and it writes nothing more.
func TestIndirectWrite_Overwritten(t *testing.T) {
	t.Parallel()
	withRestored(t, func(t *testing.T, r restored) {
		r.Crash(3)
		r.slowDisk(2, 20*time.Millisecond)
		time.Sleep(time.Second) // the primary notices that node 3 is gone
		before := r.figures(1).DepositedBytes
		go r.Do(1, r.vol, writeOp(r.f, 5*mib, mibOf(1)), time.Second)
		awaitPrecisely(t, func() bool { return r.figures(1).DepositedBytes > before })
		r.doWithin(time.Second, 1, r.vol, writeOp(r.f, 5*mib, pattern(2)[:blockBytes]))
		r.Kill(1)
		r.Crash(2)
		r.Start(1)
		r.Start(3)
		r.whole(3)
	})
}

// Goal: what a primary has written indirectly and nobody else has got leaves no trace, however it comes back.
func TestIndirectWrite_NeverCommitted(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"runs on", "crashes", "needs a resync"} {
		withRestored(t, func(t *testing.T, r restored) {
			r.onStage(func() { r.Net.Isolate(1) })
			if _, err := r.Do(1, r.vol, writeOp(r.f, 5*mib, mibOf(1)), 500*time.Millisecond); err == nil || r.stored(1, r.vol, r.f, 5*mib, 1)[0] == 0 {
				t.Fatalf("no write is indirect, or it is acknowledged: %v", err)
			}
			r.writes(2, 6, 12, 1)
			switch how {
			case "crashes":
				r.Crash(1)
				r.Start(1)
			case "needs a resync":
				r.writes(2, 6, 12, 2)
			}
			r.Net.Rejoin(1)
			r.whole(2)
			if !bytes.Equal(r.stored(1, r.vol, r.f, 5*mib, mib), make([]byte, mib)) {
				t.Errorf("%s: bytes are left in the hole", how)
			}
		})
	}
}

// Goal: data that is staged and never proposed is not read, and its space is freed although the volume stays idle.
func TestIndirectWrite_NeverProposed(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"the client gives up", "the primary crashes"} {
		withRestored(t, func(t *testing.T, r restored) {
			r.slowIndirectWrites(1, 200*time.Millisecond)
			if _, err := r.Do(1, r.vol, writeOp(r.f, 5*mib, mibOf(1)), 100*time.Millisecond); err == nil || r.stored(2, r.vol, r.f, 5*mib, 1)[0] == 0 {
				t.Fatalf("%s: the write is not staged, or it is acknowledged: %v", how, err)
			}
			if how == "the primary crashes" {
				r.Crash(1)
				r.Start(1)
			}
			if res, err := r.Do(2, r.vol, readOp(r.f, 5*mib, mib), 5*time.Second); err != nil || len(res.Data) > 0 {
				t.Errorf("%s: a read gives %d bytes: %v", how, len(res.Data), err)
			}
			time.Sleep(11 * time.Second)
			for _, node := range []uint64{2, 3} {
				if !bytes.Equal(r.stored(node, r.vol, r.f, 5*mib, mib), make([]byte, mib)) {
					t.Errorf("%s: node %d keeps the bytes", how, node)
				}
			}
			r.whole(2)
		})
	}
}

// Goal: a write that its client has sent again is not undone by the first one, which still waits for its batch.
func TestIndirectWrite_Order(t *testing.T) {
	t.Parallel()
	withRestored(t, func(t *testing.T, r restored) {
		r.slowIndirectWrites(1, 100*time.Millisecond)
		r.slowIndirectWrites(2, 200*time.Millisecond)
		var first sync.WaitGroup
		first.Go(func() { r.doWithin(time.Second, 1, r.vol, writeOp(r.f, 5*mib, mibOf(1))) })
		time.Sleep(50 * time.Millisecond)
		r.doWithin(time.Second, 1, r.vol, writeOp(r.f, 5*mib, mibOf(1)))
		r.writes(1, 5, 6, 2)
		first.Wait()
		r.whole(1)
	})
}

// Goal: a secondary that fails during a copy delays it once, and briefly. The others still write once.
func TestIndirectWrite_SecondaryFails(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(r restored){
		"dead":      func(r restored) { r.Kill(3) },
		"frozen":    func(r restored) { r.Net.Hang(3) },
		"slow disk": func(r restored) { r.slowIndirectWrites(3, 900*time.Millisecond) },
		"slow port": func(r restored) { r.Net.SetPort(3, Port{BytesPerSecond: mib}) },
		"older":     func(r restored) { r.Net.lacksCallsOf080.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			withRestored(t, func(t *testing.T, r restored) {
				r.writes(1, 5, 10, 1)
				fail(r)
				began, before := time.Now(), r.figures(1).DepositedBytes
				r.writes(1, 10, 18, 1)
				if took, once := time.Since(began), r.figures(1).DepositedBytes-before; took > 400*time.Millisecond || once != 8*mib {
					t.Errorf("8 MiB take %s, and %d MiB are written once", took, once/mib)
				}
				r.Net.WakeUp(3)
				r.Net.SetPort(3, Port{})
				r.whole(2)
			})
		})
	}
}

// Goal: a primary whose disk fails or hangs in an indirect write holds guests up for seconds only.
func TestIndirectWrite_BadDisk(t *testing.T) {
	t.Parallel()
	for _, hangs := range []bool{false, true} {
		withRestored(t, func(t *testing.T, r restored) {
			over := make(chan struct{})
			r.nodes[0].trouble.set(func(t *trouble) {
				if hangs {
					t.hangs = over
				} else {
					t.objects = syscall.EIO
				}
			})
			began := time.Now()
			_, err := r.Do(2, r.vol, writeOp(r.f, 5*mib, mibOf(1)), 10*time.Second)
			if took := time.Since(began); err != nil || took > 4*time.Second {
				t.Errorf("hangs %t: a write takes %s: %v", hangs, took, err)
			}
			r.want[5] = 1
			close(over)
			r.nodes[0].trouble.clear()
			r.wait("its return", func() bool { return r.inService(r.vol, 1) })
			r.waitUpToDate(r.vol)
			r.whole(1)
		})
	}
}

func (c *Cluster) slowIndirectWrites(node uint64, d time.Duration) {
	c.nodes[node-1].trouble.set(func(t *trouble) { t.indirectWrite = d })
}

// Goal: a secondary's staged write that comes later than the others' answers does not land on a newer write.
func TestIndirectWrite_Late(t *testing.T) {
	t.Parallel()
	withRestored(t, func(t *testing.T, r restored) {
		r.slowIndirectWrites(3, 800*time.Millisecond)
		r.writes(1, 5, 6, 1)
		r.writes(1, 5, 6, 2)
		time.Sleep(time.Second)
		r.equalDigests(r.vol) // before a read repairs anything
		r.whole(1)
	})
}

// Goal: a replica whose table is repaired in the middle of a restore keeps the bytes of its indirect entries. Method: its indirect writes wait long for the
// slow logs of the others, and no entry stays in memory.
func TestIndirectWrite_TableRepaired(t *testing.T) {
	t.Parallel()
	withRestored(t, func(t *testing.T, r restored) {
		r.Crash(3)
		r.forge(3, r.vol, r.f, "f")
		r.nodes[2].opt.LogCacheBytes = 1
		r.Start(3)
		r.waitUpToDate(r.vol)
		r.gather()
		r.slowDisk(1, 100*time.Millisecond)
		r.slowDisk(2, 100*time.Millisecond)
		var restore sync.WaitGroup
		for first := range 2 {
			writer := r
			writer.want = map[int]int{}
			restore.Go(func() { writer.writes(1, 5+20*first, 25+20*first, 1) })
		}
		st := r.verify(1, r.vol, true)
		restore.Wait()
		if len(st.Findings) != 1 || st.Damaged() != 0 || !r.inService(r.vol, 3) || r.figures(3).DepositedBytes == 0 {
			t.Fatalf("%+v", st)
		}
		r.whole(3)
	})
}

// Goal: every node knows whether a volume gets small writes, so that it splits large ones only then.
func TestCluster_HasSmallWrites(t *testing.T) {
	t.Parallel()
	withRestored(t, func(t *testing.T, r restored) {
		write := func(bytes, times int, want bool) {
			t.Helper()
			for range times {
				if res, err := r.Do(1, r.vol, writeOp(r.f, 0, mibOf(1)[:bytes]), 5*time.Second); err != nil || res.Err != volume.OK {
					t.Fatalf("write: errno %d, %v", res.Err, err)
				}
			}
			time.Sleep(time.Second)
			for node := uint64(1); node <= 3; node++ {
				if got := r.Node(node).HasSmallWrites(r.vol); got != want {
					t.Errorf("after %d writes of %d bytes, node %d says %t", times, bytes, node, got)
				}
			}
		}
		write(64<<10, 70, false)
		write(4096, 1, true)
		write(64<<10, 10, true)
	})
}
