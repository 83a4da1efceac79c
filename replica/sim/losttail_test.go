package sim

import (
	"bytes"
	"context"
	"encoding/binary"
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
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// lastWrite is the content of the write that these tests damage.
const lastWrite = 0x5a

// tailRun is a cluster with one volume and one file, whose primary is node 1.
type tailRun struct {
	*Cluster
	vol    volume.ID
	f      volume.Attr
	events *eventNames
}

// eventNames is a log handler that collects the events of all nodes.
type eventNames struct {
	mu    sync.Mutex
	names []string
}

func (e *eventNames) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo
}
func (e *eventNames) WithAttrs([]slog.Attr) slog.Handler { return e }
func (e *eventNames) WithGroup(string) slog.Handler      { return e }

func (e *eventNames) Handle(_ context.Context, r slog.Record) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for a := range r.Attrs {
		if a.Key == "event" {
			e.names = append(e.names, a.Value.String())
		}
	}
	return nil
}

func (e *eventNames) has(name string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Contains(e.names, name)
}

// withTailRun runs play on a volume that is on all nodes. Two nodes get a witness.
func withTailRun(t *testing.T, dataNodes int, play func(r tailRun), adjust ...func(*replica.Options)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := tailRun{events: &eventNames{}}
		r.Cluster = New(t, 6200, dataNodes, append(adjust, func(o *replica.Options) {
			o.Log = slog.New(slog.NewMultiHandler(o.Log.Handler(), r.events))
		})...)
		if dataNodes == 2 {
			r.addWitness(time.Millisecond)
		}
		v, err := r.Node(1).CreateVolume(context.Background(), "v", dataNodes)
		r.must(err)
		r.vol, r.f = v.ID, r.create(v.ID, "disk.raw")
		r.Transfer(r.vol, 1)
		r.write(1)
		time.Sleep(3 * time.Second)
		play(r)
	})
}

func (r tailRun) write(content byte) {
	r.t.Helper()
	if r.fill(1, r.vol, r.f, 1, content) != 1 {
		r.t.Fatal("the write was not acknowledged")
	}
}

// writeAndCutPower has lastWrite acknowledged without the nodes in lagging. Then all nodes lose power.
func (r tailRun) writeAndCutPower(lagging ...uint64) {
	r.t.Helper()
	for _, id := range lagging {
		r.Crash(id)
	}
	r.write(lastWrite)
	for id := range r.nodes {
		r.Crash(uint64(id + 1))
	}
}

// lastFrame returns the segment and the offset of the newest frame of a node's log.
func (r tailRun) lastFrame(node uint64) (path string, offset int64) {
	newest := uint64(0)
	for _, name := range r.fileNames(node, replica.LogDir, ".wal") {
		b, err := disk.ReadFile(r.nodes[node-1].disk.FS(), name)
		r.must(err)
		for off := 0; off < len(b); off += disk.BlockBytes {
			if frame := binary.LittleEndian.Uint64(b[off+32:]); bytes.HasPrefix(b[off:], []byte("trinaWAL")) && frame > newest {
				newest, path, offset = frame, name, int64(off)
			}
		}
	}
	return path, offset
}

func (r tailRun) overwrite(node uint64, path string, offset int64, data []byte) {
	r.t.Helper()
	file, err := r.nodes[node-1].disk.FS().Open(path, disk.ReadWrite)
	r.must(err)
	defer file.Close()
	_, err = file.WriteAt(data, offset)
	r.must(err)
	r.must(file.Sync())
}

// Injuries to the last frame, which has two blocks.
func (r tailRun) damageData(node uint64) {
	path, off := r.lastFrame(node)
	r.overwrite(node, path, off+2000, []byte{0xff})
}

func (r tailRun) damageHeader(node uint64) {
	path, off := r.lastFrame(node)
	r.overwrite(node, path, off, []byte{0xff})
}

func (r tailRun) makeHeaderUnreadable(node uint64) {
	r.must(r.nodes[node-1].disk.MakeUnreadable(r.lastFrame(node)))
}

func (r tailRun) tear(node uint64) {
	path, off := r.lastFrame(node)
	r.overwrite(node, path, off+disk.BlockBytes, make([]byte, disk.BlockBytes))
}

func (r tailRun) start(nodes ...uint64) {
	for _, id := range nodes {
		r.Start(id)
	}
}

// mustWait checks that the volume is not served for that long.
func (r tailRun) mustWait(node uint64, d time.Duration) {
	r.t.Helper()
	if res, err := r.Do(node, r.vol, readOp(r.f, 0, 1), d); err == nil {
		r.t.Fatalf("node %d serves %v while a node that may have a newer write could return", node, res.Data)
	}
}

// mustRead checks that the volume serves the content within that time.
func (r tailRun) mustRead(node uint64, content byte, within time.Duration) {
	r.t.Helper()
	res, err := r.Do(node, r.vol, readOp(r.f, 0, 4096), within)
	if err != nil || !bytes.Equal(res.Data, bytes.Repeat([]byte{content}, 4096)) {
		r.t.Fatalf("node %d reads %v, %v; want %d", node, res.Data[:min(len(res.Data), 1)], err, content)
	}
}

// problem returns the texts of the problems of one kind.
func (r tailRun) problem(node uint64, check string) (texts string) {
	for _, p := range r.status(node).Health.Problems {
		if p.Check == check {
			texts += p.Text + "\n"
		}
	}
	return texts
}

func (r tailRun) mustSay(node uint64, check string, parts ...string) {
	r.t.Helper()
	for _, part := range parts {
		if texts := r.problem(node, check); !strings.Contains(texts, part) {
			r.t.Errorf("the problems %s are %q, and lack %q", check, texts, part)
		}
	}
	if !r.events.has(check) {
		r.t.Errorf("there was no event %s", check)
	}
}

func (r tailRun) mustReportNoLoss(node uint64) {
	r.t.Helper()
	time.Sleep(5 * time.Second)
	if texts := r.problem(node, "writes-maybe-lost") + r.problem(node, "election-waits"); texts != "" || r.events.has("writes-maybe-lost") {
		r.t.Errorf("a loss or a wait is reported: %q", texts)
	}
}

// Goal: a write survives if one of its two copies is damaged, and the node with the other one starts
// last. The restriction outlasts a restart, and ends as soon as that node is back.
func TestLostTail_HolderReturns(t *testing.T) {
	for name, injure := range map[string]func(tailRun, uint64){
		"data": tailRun.damageData, "header": tailRun.damageHeader, "unreadable": tailRun.makeHeaderUnreadable,
	} {
		for _, damaged := range []uint64{1, 2} {
			t.Run(name, func(t *testing.T) {
				withTailRun(t, 3, func(r tailRun) {
					r.writeAndCutPower(3)
					injure(r, damaged)
					r.start(damaged, 3)
					r.mustWait(3, time.Minute)
					holder := 3 - damaged
					r.mustSay(3, "election-waits", fmt.Sprint("volume v waits for node", holder))

					r.Crash(damaged) // after "data", the cluster group has overwritten the frame by now
					r.Start(damaged)
					r.mustWait(3, time.Minute)

					r.Start(holder)
					r.mustRead(3, lastWrite, 5*time.Second)
					r.mustReportNoLoss(3)
					r.Crash(holder) // the damaged node votes as usual again
					r.mustRead(3, lastWrite, 3*time.Second)
				})
			})
		}
	}
}

// Goal: the same if the newest segment is replaced by an older copy, which has no trace of the write.
func TestLostTail_OlderSegment(t *testing.T) {
	withTailRun(t, 3, func(r tailRun) {
		path, _ := r.lastFrame(2)
		older, err := disk.ReadFile(r.nodes[1].disk.FS(), path)
		r.must(err)
		r.Crash(3)
		r.write(lastWrite)
		time.Sleep(300 * time.Millisecond)
		r.Kill(2)
		r.Kill(1)
		r.overwrite(2, path, 0, older)
		r.start(2, 3)
		r.mustWait(3, time.Minute)
		r.Start(1)
		r.mustRead(3, lastWrite, 5*time.Second)
		r.mustReportNoLoss(3)
	})
}

// Goal: if the other copy never returns, the volume continues without an admin, and health names the
// image, even after a restart. The time without a majority does not count as waiting.
func TestLostTail_HolderNeverReturns(t *testing.T) {
	withTailRun(t, 3, func(r tailRun) {
		r.writeAndCutPower(3)
		r.damageData(2)
		r.Start(2)
		time.Sleep(4 * time.Minute)
		r.Start(3)
		r.mustWait(3, 170*time.Second)
		r.mustRead(3, 1, 20*time.Second)
		time.Sleep(time.Second)
		r.Restart(2)
		r.mustRead(3, 1, 5*time.Second)
		r.mustSay(3, "writes-maybe-lost", "volume v before node2 stopped", "disk.raw")
	})
}

// Goal: nobody waits if the frame is provably torn, if the survivor has the write, or if all members
// are there.
func TestLostTail_NoWait(t *testing.T) {
	t.Run("torn", func(t *testing.T) {
		withTailRun(t, 3, func(r tailRun) {
			r.writeAndCutPower(3)
			r.tear(2)
			r.start(2, 3)
			r.mustRead(3, 1, 5*time.Second)
			r.mustReportNoLoss(3)
		})
	})
	t.Run("the survivor has the write", func(t *testing.T) {
		withTailRun(t, 3, func(r tailRun) {
			r.writeAndCutPower(3)
			r.damageData(2)
			r.start(1, 2)
			r.mustRead(2, lastWrite, 5*time.Second)
			r.mustReportNoLoss(2)
		})
	})
	t.Run("all members answer", func(t *testing.T) {
		withTailRun(t, 3, func(r tailRun) {
			r.writeAndCutPower(3)
			r.damageData(1)
			r.damageHeader(2)
			r.start(1, 2, 3)
			r.mustRead(3, 1, 8*time.Second)
			r.mustReportNoLoss(3) // two torn frames are far more likely than two damaged ones
		})
	})
}

// Goal: a loss is reported if both copies are known to have been durable.
func TestLostTail_BothCopiesLost(t *testing.T) {
	withTailRun(t, 3, func(r tailRun) {
		r.Crash(3)
		r.write(lastWrite)
		time.Sleep(300 * time.Millisecond)
		r.Kill(2)
		r.Kill(1)
		r.damageData(1)
		r.damageData(2)
		r.start(1, 2, 3)
		r.mustRead(3, 1, 8*time.Second)
		time.Sleep(time.Second)
		r.mustSay(3, "writes-maybe-lost", "disk.raw")
	})
}

// Goal: with five nodes, the damaged node does not complete a majority of nodes that lack the write.
// One of the two intact copies is enough to end the wait.
func TestLostTail_FiveNodes(t *testing.T) {
	withTailRun(t, 5, func(r tailRun) {
		r.writeAndCutPower(4, 5)
		r.damageData(3)
		r.start(3, 4, 5)
		r.mustWait(4, time.Minute)
		r.mustSay(4, "election-waits", "node1 and node2")
		r.Start(2)
		r.mustRead(4, lastWrite, 5*time.Second)
		r.mustReportNoLoss(4)
	})
}

// Goal: a witness's vote does not elect the damaged node. A loss is reported if the primary's disk had
// the only copy, and not if the witness position was closed.
func TestLostTail_Witness(t *testing.T) {
	for _, damaged := range []uint64{1, 2} {
		t.Run("two copies", func(t *testing.T) {
			withTailRun(t, 2, func(r tailRun) {
				r.writeAndCutPower()
				r.damageData(damaged)
				r.start(damaged, theWitness)
				r.mustWait(damaged, time.Minute)
				r.Start(3 - damaged)
				r.mustRead(damaged, lastWrite, 5*time.Second)
				r.mustReportNoLoss(damaged)
			})
		})
	}
	t.Run("one copy", func(t *testing.T) {
		withTailRun(t, 2, func(r tailRun) {
			r.Crash(2)
			r.write(1)
			r.writeAndCutPower()
			r.damageData(1)
			r.start(1, 2, theWitness)
			r.wait("the report", func() bool { return r.problem(2, "writes-maybe-lost") != "" })
			r.mustSay(2, "writes-maybe-lost", "disk.raw")
		})
	})
	t.Run("torn on both", func(t *testing.T) {
		withTailRun(t, 2, func(r tailRun) {
			r.writeAndCutPower()
			r.damageData(1)
			r.tear(2)
			r.start(1, 2, theWitness)
			_, err := r.Do(1, r.vol, readOp(r.f, 0, 1), 8*time.Second)
			r.must(err)
			r.mustReportNoLoss(2)
		})
	})
}

// Goal: a single replica has nobody to wait for, and reports the loss until the admin mutes it.
func TestLostTail_SingleReplica(t *testing.T) {
	withTailRun(t, 1, func(r tailRun) {
		r.writeAndCutPower()
		r.damageData(1)
		r.Start(1)
		_, err := r.Do(1, r.vol, readOp(r.f, 0, 1), 5*time.Second)
		r.must(err)
		time.Sleep(time.Second)
		r.mustSay(1, "writes-maybe-lost", "disk.raw")

		_, advised, _ := strings.Cut(r.status(1).Health.Problems[0].Next, "trinas health mute ")
		_, err = r.Node(1).Mute(context.Background(), advised, 0)
		if texts := r.problem(1, "writes-maybe-lost"); err != nil || texts != "" {
			t.Errorf("after the advised mute of %q: %v, %s", advised, err, texts)
		}
	})
}

// Goal: a change of the cluster's state is protected like a write, and delays no volume.
func TestLostTail_ClusterGroup(t *testing.T) {
	withTailRun(t, 3, func(r tailRun) {
		r.must(r.Node(1).SetTrash(context.Background(), "v", time.Hour)) // the first setting needs all nodes
		r.Crash(3)
		time.Sleep(3 * time.Second)
		r.must(r.Node(1).SetTrash(context.Background(), "v", 5*time.Hour))
		r.Crash(2)
		r.Crash(1)
		path, off := r.lastFrame(2)
		r.overwrite(2, path, off+140, []byte{0xff})
		r.start(2, 3)
		r.mustRead(3, 1, 5*time.Second)
		time.Sleep(time.Minute)
		r.mustSay(3, "election-waits", "the cluster's state waits for node1")
		r.Start(1)
		r.wait("the setting", func() bool { return r.Node(3).TrashTime(r.vol) == 5*time.Hour })
	})
}

// Goal: a node that may have lost a vote grants none in the term of that vote. Method: node 2's last
// frame is its vote for node 1, and node 3 has not heard of that term.
func TestLostTail_LostVote(t *testing.T) {
	withTailRun(t, 3, func(r tailRun) {
		term := func(node uint64) uint64 { return r.status(node).Volumes[0].Term }
		before := term(1)
		for id := range uint64(3) {
			r.Crash(id + 1)
		}
		r.appendDamagedVote(2, before+1, 1)
		r.start(2, 3)
		r.mustRead(3, 1, 8*time.Second)
		if got := term(3); got <= before+1 {
			r.t.Errorf("the primary has term %d, in which node 2 had voted for node 1", got)
		}
	})
}

// appendDamagedVote ends the log of a stopped node with a vote whose record is damaged.
func (r tailRun) appendDamagedVote(node, term, vote uint64) {
	d := r.nodes[node-1].disk
	log, err := wal.Open(d.FS().Sub(replica.LogDir), wal.Options{SegmentBytes: r.nodes[node-1].opt.SegmentBytes}, nil)
	r.must(err)
	g, done := log.Group(uint64(r.vol)), make(chan error, 1)
	state := g.HardState()
	state.Term, state.Vote = &term, &vote
	log.Append(wal.Append{Group: g, HardState: state, Done: func(err error) { done <- err }})
	r.must(<-done)
	d.Crash()
	_ = log.Close() // the disk has crashed
	path, off := r.lastFrame(node)
	r.overwrite(node, path, off+100, []byte{0xff})
}
