package sim

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// behind is a cluster whose node 3 is down, and has missed all of an image.
type behind struct {
	*Cluster
	vol  volume.ID
	f    volume.Attr
	want []int // the pattern in each slot of 64 KiB
}

const behindBytes = 24 * mib

// withBehind runs play. The log holds 6 MiB, and the resync's rate is 1 MiB a second.
func withBehind(t *testing.T, play func(t *testing.T, b *behind), adjust ...func(*replica.Options)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := &behind{Cluster: New(t, 36, 3, append(adjust, shortLog, slowResync)...), want: make([]int, behindBytes/65536)}
		b.vol = b.Volume("v")
		b.f = b.create(b.vol, "f")
		b.Transfer(b.vol, 1)
		b.Crash(3)
		for slot := range b.want {
			b.write(slot, slot)
		}
		time.Sleep(2 * time.Second)
		play(t, b)
	})
}

func (b *behind) write(slot, n int) {
	b.want[slot] = n
	if res, err := b.Do(2, b.vol, writeOp(b.f, uint64(slot)*65536, pattern(n)), time.Minute); err != nil || res.Err != volume.OK {
		b.t.Errorf("write slot %d: errno %d, %v", slot, res.Err, err)
	}
}

// scatter writes 512 KiB a second all over the image until the returned function is called.
func (b *behind) scatter() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for n := 1000; sleep(ctx, 125*time.Millisecond) == nil; n++ {
			b.write(n*37%len(b.want), n)
		}
	})
	return func() { cancel(); running.Wait() }
}

// resync returns node 3's progress as node 2 shows it.
func (b *behind) resync() replica.ResyncStatus {
	for _, r := range b.status(2).Volumes[0].Replicas {
		if r.Node == "node3" && r.Resync != nil {
			return *r.Resync
		}
	}
	return replica.ResyncStatus{}
}

func (b *behind) awaitUpToDate(within time.Duration) {
	b.t.Helper()
	for end := time.Now().Add(within); !strings.Contains(b.stateSeenBy(2, b.vol, 3), "UpToDate"); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			b.t.Fatalf("node 3 is not up to date after %v: %+v", within, b.resync())
		}
	}
}

// checkNode3 reads the whole image from node 3.
func (b *behind) checkNode3() {
	b.t.Helper()
	b.waitUpToDate(b.vol)
	b.Transfer(b.vol, 3)
	for slot, n := range b.want {
		if res, err := b.Do(3, b.vol, readOp(b.f, uint64(slot)*65536, 65536), time.Second); err != nil || !bytes.Equal(res.Data, pattern(n)) {
			b.t.Fatalf("slot %d is not what was written: errno %d, %v", slot, res.Err, err)
		}
	}
	b.equalDigests(b.vol)
}

// Goal: one resync is enough, although the guests write twice the log's size while it runs. The status
// shows its rate and the time left.
func TestResync_ConvergesUnderWrites(t *testing.T) {
	withBehind(t, func(t *testing.T, b *behind) {
		stop := sync.OnceFunc(b.scatter())
		defer stop()
		b.Start(3)
		time.Sleep(10 * time.Second)
		if s := b.resync(); s.BytesPerSecond < 0.8*mib || s.BytesPerSecond > 1.5*mib || s.SecondsLeft < 8 || s.SecondsLeft > 20 || s.Waiting != "" {
			t.Errorf("after 10 s of 24: %+v", s)
		}
		b.awaitUpToDate(20 * time.Second)
		if v := b.figures(3); v.Resyncs != 1 || v.ResyncBytes > behindBytes {
			t.Errorf("%d resyncs have fetched %d bytes", v.Resyncs, v.ResyncBytes)
		}
		stop()
		b.checkNode3()
	})
}

// Goal: after a power failure, a change of the primary and an outage that is longer than the log, a
// resync continues with what is left.
func TestResync_Resumes(t *testing.T) {
	withBehind(t, func(t *testing.T, b *behind) {
		stop := sync.OnceFunc(b.scatter())
		defer stop()
		b.Start(3)
		time.Sleep(12 * time.Second)
		fetched := b.figures(3).ResyncBytes
		b.Crash(3)
		b.Transfer(b.vol, 2)
		b.Start(3)
		time.Sleep(2 * time.Second)
		if s := b.resync(); s.TotalBytes == 0 || s.TotalBytes > 16*mib {
			t.Errorf("after the restart: %+v", s)
		}
		fetched += b.figures(3).ResyncBytes
		b.Kill(3)
		time.Sleep(15 * time.Second)
		b.Start(3)
		b.awaitUpToDate(time.Minute)
		if fetched += b.figures(3).ResyncBytes; fetched > behindBytes+9*mib { // the guests wrote 7.5 MiB while it was down
			t.Errorf("%d bytes were fetched for an image of %d", fetched, behindBytes)
		}
		stop()
		b.checkNode3()
	})
}

// Goal: a replica that was restarted in the middle of its resync neither leads, nor acknowledges writes,
// nor shows as UpToDate before it is complete, although its log looks current.
func TestResync_IncompleteDoesNotCount(t *testing.T) {
	withBehind(t, func(t *testing.T, b *behind) {
		b.Start(3)
		time.Sleep(12 * time.Second)
		b.Crash(3)
		time.Sleep(6 * time.Second) // the primary repeats its snapshot
		b.Start(3)
		time.Sleep(6 * time.Second)
		if state := b.stateSeenBy(2, b.vol, 3); strings.Contains(state, "UpToDate") || b.resync().TotalBytes == 0 {
			t.Errorf("node 3 is %s, at %+v", state, b.resync())
		}
		b.Crash(3)
		b.Crash(1)
		b.Start(3)
		b.write(1, 4711)
		if resyncs := b.figures(3).Resyncs; resyncs != 1 || b.Primary(b.vol) != 2 {
			t.Errorf("a write was acknowledged after %d resyncs, and the primary is node %d", resyncs, b.Primary(b.vol))
		}
		b.Start(1)
		b.checkNode3()
	})
}

// Goal: a resync that began with a source of this release ends with an older one, and the reverse.
func TestResync_OlderSource(t *testing.T) {
	withBehind(t, func(t *testing.T, b *behind) {
		b.Start(3)
		for _, older := range []bool{true, false, true} {
			time.Sleep(4 * time.Second)
			b.write(0, b.want[0]+1)
			b.Net.SetOlder(1, older)
			b.Net.Isolate(3) // interrupts the attempt
			time.Sleep(12 * time.Second)
			b.Net.Rejoin(3)
		}
		b.awaitUpToDate(time.Minute)
		b.Net.SetOlder(1, false)
		b.checkNode3()
	})
}

// Goal: a table that does not fit into memory is refused before it is fetched, and status says why.
func TestResync_TableTooLarge(t *testing.T) {
	withBehind(t, func(t *testing.T, b *behind) {
		for i := range 10 {
			b.create(b.vol, fmt.Sprint("file", i))
		}
		b.nodes[2].opt.TableBytes = 4 * volume.FileMemoryBytes
		b.Start(3)
		time.Sleep(70 * time.Second)
		if s := b.resync(); !strings.Contains(s.Waiting, "raise memory.tables") || b.resyncMarked(3, b.vol) {
			t.Errorf("status %+v; the replica was changed: %t", s, b.resyncMarked(3, b.vol))
		}
		b.mustReport(2, replica.Warning, "resync-stuck", "memory.tables")
		b.Crash(3)
		b.nodes[2].opt.TableBytes = 0
		b.Start(3)
		b.awaitUpToDate(time.Minute)
	})
}

// Goal: a replica that has missed less than half of the log's limit catches up from the log, wherever
// the last checkpoint and compaction fell.
func TestLog_ReachesBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := &behind{Cluster: New(t, 37, 3, shortLog, func(o *replica.Options) { o.LogBytes = 16 * mib }), want: make([]int, 16)}
		b.vol = b.Volume("v")
		b.f = b.create(b.vol, "f")
		b.Transfer(b.vol, 1)
		for round := range 5 {
			b.Crash(3)
			for n := range 5 * 16 { // 5 MiB
				b.write(n%16, 100*round+n)
				time.Sleep(80 * time.Millisecond)
			}
			b.Start(3)
			b.awaitUpToDate(time.Minute)
			if resyncs := b.figures(3).Resyncs; resyncs > 0 {
				t.Fatalf("round %d: %d resyncs", round, resyncs)
			}
		}
	})
}
