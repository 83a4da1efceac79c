package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// dependentWriter is a guest that writes a growing number to its disks in turn. Each write begins when the
// one before is acknowledged.
type dependentWriter struct {
	disks   []replica.SnapshotPart // each with one file
	do      func(volume.ID, volume.Op) (res volume.Result, answered bool)
	number  uint64
	longest atomic.Int64 // the duration of the slowest write
}

// run returns when ctx ends, with the same number on all disks, or when a write has failed.
func (g *dependentWriter) run(ctx context.Context, pause time.Duration) (ok bool) {
	for sleep(ctx, pause) == nil {
		g.number++
		data := make([]byte, blockBytes)
		binary.LittleEndian.PutUint64(data, g.number)
		for _, d := range g.disks {
			began := time.Now()
			res, answered := g.do(d.Volume, volume.Op{Kind: volume.Write, File: d.Files[0].File, Gen: d.Files[0].Gen, Files: d.Files, Data: data})
			if !answered || res.Err != volume.OK {
				return false
			}
			g.longest.Store(max(g.longest.Load(), int64(time.Since(began))))
		}
	}
	return true
}

// checkMoment returns an error if a snapshot has a write without the one before it.
func (g *dependentWriter) checkMoment(name string) (err error) {
	var numbers []uint64
	for _, d := range g.disks {
		res, answered := g.do(d.Volume, volume.Op{Kind: volume.ReadSnapshot, File: d.Files[0].File, Gen: d.Files[0].Gen, Name: name, Count: 8})
		switch {
		case !answered || res.Err == volume.EIO: // the run has ended, or its faults have left no good copy
			return nil
		case res.Err != volume.OK:
			return fmt.Errorf("reading the snapshot %s fails with errno %d", name, res.Err)
		}
		numbers = append(numbers, binary.LittleEndian.Uint64(append(res.Data, make([]byte, 8)...)))
	}
	for i := 1; i < len(numbers); i++ {
		if numbers[i] > numbers[i-1] || numbers[i]+1 < numbers[0] {
			return fmt.Errorf("the snapshot %s has the numbers %v, which the disks never had together", name, numbers)
		}
	}
	return nil
}

func (g *dependentWriter) deleteSnapshots(name string) {
	for _, d := range g.disks {
		g.do(d.Volume, volume.Op{Kind: volume.DeleteSnapshot, Name: name, Files: d.Files})
	}
}

// spreadGuest is a dependentWriter on node 4, which never fails. Nodes 1 to 3 each lead one of its volumes.
type spreadGuest struct {
	*Cluster
	dependentWriter
	stop func()
}

func newSpreadGuest(t *testing.T, seed uint64, syncTime time.Duration) *spreadGuest {
	g := &spreadGuest{Cluster: New(t, seed, 3)}
	for i := range 3 {
		vol := g.Volume(fmt.Sprint("v", i))
		f := g.create(vol, "disk")
		g.disks = append(g.disks, replica.SnapshotPart{Volume: vol, Files: []volume.FileRef{{File: f.File, Gen: f.Gen, Path: "disk"}}})
	}
	token, err := g.Node(1).NewToken(t.Context(), "")
	g.must(err)
	g.Join("node4", token)
	for _, node := range g.nodes {
		node.trouble.set(func(t *trouble) { t.sync = syncTime })
	}
	g.spreadPrimaries()
	var xid atomic.Uint32
	g.do = func(vol volume.ID, op volume.Op) (volume.Result, bool) {
		op.ID = volume.RequestID{Client: 1, XID: xid.Add(1)}
		res, err := g.Do(4, vol, op, 2*time.Minute)
		if err != nil {
			t.Errorf("operation %d: %v", op.Kind, err)
		}
		return res, err == nil
	}
	g.start()
	return g
}

func (g *spreadGuest) start() {
	ctx, cancel := context.WithCancel(g.t.Context())
	var writing sync.WaitGroup
	writing.Go(func() { g.run(ctx, time.Millisecond) })
	g.stop = func() { cancel(); writing.Wait() }
}

// rest outlasts the time for which an expired hold prevents the next one.
func (g *spreadGuest) rest() {
	g.stop()
	time.Sleep(31 * time.Second)
	g.spreadPrimaries()
	g.start()
	time.Sleep(100 * time.Millisecond)
}

func (g *spreadGuest) spreadPrimaries() {
	for i := range g.disks {
		g.wait("a transfer", func() bool {
			return g.Node(4).Transfer(g.t.Context(), fmt.Sprint("v", i), fmt.Sprint("node", i+1)) == nil
		})
	}
}

// Goal: a guest that writes without a break gets a snapshot at each attempt, and pauses for less than 100 ms.
// Method: syncs take 5 ms, as on a consumer SSD. The caller has a replica of each volume, or of none.
func TestSnapshotAcross_BusyGuest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newSpreadGuest(t, 7501, 5*time.Millisecond)
		defer func() { g.stop() }()
		time.Sleep(time.Second)
		alone := time.Duration(g.longest.Swap(0))
		for i := range uint64(12) {
			name := fmt.Sprint("s", i)
			time.Sleep(time.Duration(100+3*i) * time.Millisecond)
			if err := errors.Join(g.Node(i%4+1).SnapshotAcross(t.Context(), name, g.disks), g.checkMoment(name)); err != nil {
				t.Fatal(err)
			}
		}
		longest := time.Duration(g.longest.Load())
		if t.Logf("the slowest write takes %s, and %s without snapshots", longest, alone); longest > 100*time.Millisecond {
			t.Error("the pause is too long")
		}
	})
}

// Goal: the guest continues within about a second if the caller disappears while it has the holds.
func TestSnapshotAcross_CallerLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newSpreadGuest(t, 7502, 5*time.Millisecond)
		defer func() { g.stop() }()
		time.Sleep(time.Second)
		var calling sync.WaitGroup
		g.must(g.Node(4).Transfer(t.Context(), "v0", "node2"))
		time.Sleep(time.Second)
		g.longest.Store(0)
		calling.Go(func() { _ = g.Node(1).SnapshotAcross(t.Context(), "t", g.disks) })
		time.Sleep(4 * time.Millisecond)
		g.Crash(1)
		calling.Wait()
		time.Sleep(3 * time.Second)
		if longest := time.Duration(g.longest.Load()); longest < 900*time.Millisecond || longest > 1100*time.Millisecond {
			t.Errorf("the slowest write takes %s, want the limit of a hold", longest)
		}
	})
}

// Goal: a snapshot that is reported as taken shows one moment, whichever step a fault hits.
// Method: an attempt takes about 20 ms. Each one gets a fault a little later than the one before: the caller or
// a primary crashes, is cut off, stalls for longer than a hold, or hands over.
func TestSnapshotAcross_UnderFaults(t *testing.T) {
	t.Parallel()
	seeds.Each(t, 1, 2, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			g, rng := newSpreadGuest(t, seed, 5*time.Millisecond), rand.New(rand.NewPCG(seed, 75))
			defer func() { g.stop() }()
			taken := 0
			for step := range 16 {
				name, caller := fmt.Sprint("s", step), g.Node(1+rng.Uint64N(4))
				result := make(chan error, 1)
				go func() { result <- caller.SnapshotAcross(t.Context(), name, g.disks) }()
				time.Sleep(time.Duration(step)*1500*time.Microsecond + upTo(rng, 1500*time.Microsecond))
				g.injectFault(rng)
				if err := <-result; err == nil {
					taken++
					g.must(g.checkMoment(name))
				}
				g.deleteSnapshots(name)
				g.rest()
			}
			t.Logf("%d of 16 attempts have succeeded", taken)
			g.must(g.Node(1).SnapshotAcross(t.Context(), "last", g.disks))
			g.must(g.checkMoment("last"))
		})
	})
}

// Goal: snapshots are refused if one of them comes so late that the holds have ended.
// Method: at each step in turn, the caller loses its link to one primary for two seconds. The guest is not affected.
func TestSnapshotAcross_LatePart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, refused := newSpreadGuest(t, 7503, time.Millisecond), 0
		defer func() { g.stop() }()
		g.Net.SetDelay(5 * time.Millisecond)
		for step := range 12 {
			name, result := fmt.Sprint("s", step), make(chan error, 1)
			go func() { result <- g.Node(1).SnapshotAcross(t.Context(), name, g.disks) }()
			time.Sleep(time.Duration(10+4*step) * time.Millisecond)
			g.Net.Cut(1, 3)
			time.Sleep(2 * time.Second)
			g.Net.Heal(1, 3)
			if err := <-result; err == nil {
				g.must(g.checkMoment(name))
			} else if errors.Is(err, replica.ErrNoCommonMoment) {
				refused++
			}
			g.rest()
		}
		if refused == 0 {
			t.Error("no attempt was hit")
		}
	})
}

func (g *spreadGuest) injectFault(rng *rand.Rand) {
	id := 1 + rng.Uint64N(3)
	switch rng.IntN(4) {
	case 0:
		g.Crash(id)
		time.Sleep(2 * time.Second)
		g.Start(id)
	case 1:
		g.Net.Isolate(id)
		time.Sleep(3 * time.Second)
		g.Net.Rejoin(id)
	case 2:
		g.Pause(id)
		time.Sleep(1500 * time.Millisecond)
		g.Resume(id)
	default:
		_ = g.Node(4).Transfer(g.t.Context(), fmt.Sprint("v", id-1), fmt.Sprint("node", id%3+1))
	}
}

// Goal: a guest that fills its data disk gets its snapshots, on gigabit ports with a consumer SSD and hard disks.
// Method: the duration of the call bounds the pause. The guest runs on node 2, which leads only its system disk.
func TestHardware_SnapshotAcross(t *testing.T) {
	t.Parallel()
	onHardDisks(t, func(t *testing.T, r *hardDiskRun) {
		fast := r.Volume("fast")
		system := r.create(fast, "system")
		r.must(r.Node(2).Transfer(t.Context(), "fast", "node2"))
		r.Net.SetRate(1e9 / 8)
		for _, node := range r.nodes {
			node.trouble.set(func(t *trouble) { t.sync = 5 * time.Millisecond })
		}
		r.settle()
		parts := []replica.SnapshotPart{{Volume: fast, Files: []volume.FileRef{{File: system.File, Gen: system.Gen}}},
			{Volume: r.vol, Files: []volume.FileRef{{File: r.image.File, Gen: r.image.Gen}}}}
		var guest sync.WaitGroup
		defer guest.Wait()
		write := func(ctx context.Context, vol volume.ID, f volume.Attr, size int, next *atomic.Uint64) {
			for data := bytes.Repeat([]byte{7}, size); ctx.Err() == nil; {
				if res, err := r.Do(2, vol, writeOp(f, next.Add(1)%128*uint64(size), data), mostWait); err != nil || res.Err != volume.OK {
					t.Errorf("errno %d, %v", res.Err, err)
					return
				}
			}
		}
		for _, depth := range []int{0, 4} {
			ctx, stop := context.WithCancel(t.Context())
			var small, large atomic.Uint64
			guest.Go(func() { write(ctx, fast, system, blockBytes, &small) })
			for range depth {
				guest.Go(func() { write(ctx, r.vol, r.image, mib, &large) })
			}
			var pauses []time.Duration
			for i := range 5 {
				time.Sleep(time.Duration(300+7*i) * time.Millisecond)
				began := time.Now()
				if err := r.Node(2).SnapshotAcross(t.Context(), fmt.Sprint("s", depth, i), parts); err != nil {
					t.Error(err)
				}
				pauses = append(pauses, time.Since(began).Round(time.Millisecond))
			}
			stop()
			guest.Wait()
			t.Logf("model: with %d writes of 1 MiB in flight, a snapshot of two volumes takes %v", depth, pauses)
		}
	})
}
