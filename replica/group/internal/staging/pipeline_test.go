package staging

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/group/internal/traffic"
	"trinas/replica/internal/copies"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

const (
	mib         = 1 << 20
	windowBytes = 16 * mib
)

// rig is a pipeline with two followers. A push takes a millisecond, a batch 20 ms and a commit 5 ms.
type rig struct {
	*Pipeline
	end   context.CancelFunc
	data  []byte
	fails func() bool // decides for each call to a follower
	push  func(to uint64) time.Duration

	mu      sync.Mutex
	batches [][]volume.FileID // the images of the entries that were proposed together
	staged  int
}

// request is what the rig has for a proposal.
type request struct {
	file     volume.FileID
	proposed chan struct{}
}

func newRig(t *testing.T) *rig {
	ctx, end := context.WithCancel(t.Context())
	r := &rig{end: end, data: make([]byte, mib), fails: func() bool { return false }}
	r.push = func(uint64) time.Duration { return time.Millisecond }
	r.Pipeline = NewPipeline(ctx, Options{Peers: r, Copies: copies.NewStore(0), Log: slog.New(slog.DiscardHandler),
		NameOf: func(node uint64) string { return fmt.Sprint(node) }, WindowBytes: windowBytes,
		CanStage: func(*volume.Op) (bool, bool) { return true, false }, StageHere: r.stageHere, Propose: r.propose,
		FlushTime: func() time.Duration { return 5 * time.Millisecond }})
	r.SetRoute(traffic.Route{Sound: []uint64{2, 3}, Needed: 1, First: 2})
	return r
}

func (r *rig) call(ctx context.Context, takes time.Duration) error {
	if r.fails() {
		return errors.New("unreachable")
	}
	select {
	case <-time.After(takes):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (r *rig) Push(ctx context.Context, to, _ uint64, _ copies.Token, _ []byte) error {
	return r.call(ctx, r.push(to))
}

func (r *rig) Stage(ctx context.Context, _ uint64, _ []byte) error {
	return r.call(ctx, 20*time.Millisecond)
}

func (r *rig) stageHere(ctx context.Context, entries [][]byte) {
	_ = r.call(ctx, 20*time.Millisecond)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.staged += len(entries)
}

func (r *rig) propose(batch []Entry) {
	var files []volume.FileID
	for _, e := range batch {
		p := e.Proposal.(request)
		files = append(files, p.file)
		close(p.proposed) // a second time would panic
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.batches = append(r.batches, files)
}

// write is a write of one MiB. It returns the channel of its proposal, or nil if it has submitted none. inLog is called
// while the write has its place in the log.
func (r *rig) write(ctx context.Context, file volume.FileID, at int, inLog func()) (proposed chan struct{}) {
	w, ok := r.Prepare(ctx, &volume.Op{Kind: volume.Write, File: file, Offset: uint64(at) * mib, Data: r.data}, r.data, Copies{}, true)
	defer w.End()
	if ok && w.Staged() {
		proposed = make(chan struct{})
		w.Submit(Entry{Data: r.data, Proposal: request{file, proposed}})
		select {
		case <-proposed:
		case <-ctx.Done():
			return proposed
		}
	}
	if ok {
		inLog()
		time.Sleep(5 * time.Millisecond)
	}
	return proposed
}

// burst writes some MiB of each image at once.
func (r *rig) burst(ctx context.Context, mibs int, files ...volume.FileID) {
	var writes sync.WaitGroup
	for _, file := range files {
		for at := range mibs {
			writes.Go(func() { r.write(ctx, file, at, func() {}) })
			synctest.Wait()
		}
	}
	writes.Wait()
}

// Goal: a burst shares one batch, and a write that is alone is not worth one.
func TestPipeline_Batches(t *testing.T) {
	for mibs, want := range map[int][]int{1: nil, 2: {2}, 4: {4}, 16: {8, 8}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.burst(t.Context(), mibs, 1) // shows the depth
			r.batches = nil
			r.burst(t.Context(), mibs, 1)
			var got []int
			for _, batch := range r.batches {
				got = append(got, len(batch))
			}
			if !slices.Equal(got, want) {
				t.Errorf("a burst of %d MiB has batches of %v, want %v", mibs, got, want)
			}
			staged := r.staged
			if r.burst(t.Context(), 1, 1); r.staged != staged {
				t.Errorf("after bursts of %d MiB, a single write is staged", mibs)
			}
		})
	}
}

// Goal: an image with a deep queue does not keep another out of the window.
func TestPipeline_Turns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var deep sync.WaitGroup
		for at := range 200 {
			deep.Go(func() { r.write(t.Context(), 1, at, func() {}) })
		}
		synctest.Wait()
		began := time.Now()
		r.burst(t.Context(), 4, 2)
		if took := time.Since(began); took > 120*time.Millisecond {
			t.Errorf("4 MiB take %s beside 200", took)
		}
		deep.Wait()
	})
}

// Goal: a follower that is far slower than the other is left out. If both are slow, the leader's port is the cause, and
// the writes are still staged.
func TestPipeline_SlowPushes(t *testing.T) {
	const slowPush = time.Second
	for _, c := range []struct {
		slow    []uint64
		members int
	}{{[]uint64{3}, 1}, {[]uint64{2, 3}, 2}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			defer r.end()
			r.SetRoute(traffic.Route{Sound: []uint64{2, 3}, Needed: 1}) // no relays
			r.burst(t.Context(), 8, 1)
			r.push = func(to uint64) time.Duration {
				if slices.Contains(c.slow, to) {
					return slowPush
				}
				return time.Millisecond
			}
			r.staged = 0
			began := time.Now()
			r.burst(t.Context(), 8, 1)
			took, members := time.Since(began), len(r.spreader.members())
			if r.staged != 8 || members != c.members || members == 1 && took >= slowPush {
				t.Errorf("slow followers %v: %d of 8 writes were staged, %d followers take part, and 8 MiB took %v",
					c.slow, r.staged, members, took)
			}
		})
	}
}

// Goal: whatever fails or is cancelled, each submitted write is proposed once, none gets into the log before an earlier one
// of its bytes has ended, the window holds, and nothing is left behind.
func TestPipeline_Model(t *testing.T) {
	for _, seed := range seeds.List(t, 20, 200) {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			rng := rand.New(rand.NewPCG(seed, 0))
			below := func(n int) int {
				mu.Lock()
				defer mu.Unlock()
				return rng.IntN(n)
			}
			r := newRig(t)
			r.fails = func() bool { return below(400) == 0 }
			time.AfterFunc(time.Duration(below(1000))*time.Millisecond, r.end)
			var writes sync.WaitGroup
			latest := map[[2]int]chan struct{}{} // by image and place: closed when all writes so far have ended
			for range 300 {
				place, ended := [2]int{1 + below(3), below(30)}, make(chan struct{})
				earlier := latest[place]
				latest[place] = ended
				writes.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(below(500))*time.Millisecond)
					defer cancel()
					var loggedAt time.Time
					if proposed := r.write(ctx, volume.FileID(place[0]), place[1], func() { loggedAt = time.Now() }); proposed != nil {
						defer func() { <-proposed }()
					}
					if earlier != nil {
						began := time.Now()
						if <-earlier; !loggedAt.IsZero() && time.Since(began) > 0 {
							t.Errorf("seed %d: a write has overtaken an earlier one of its bytes", seed)
						}
					}
					close(ended)
				})
				synctest.Wait()
				time.Sleep(time.Duration(below(4)) * time.Millisecond)
				if r.Pipeline.mu.Lock(); r.windowBytes >= windowBytes+turnBytes {
					t.Errorf("seed %d: %d bytes are in the window", seed, r.windowBytes)
				}
				r.Pipeline.mu.Unlock()
			}
			writes.Wait()
			time.Sleep(2 * queueTime)
			r.SetRoute(traffic.Route{})
			if s := r.spreader; len(r.images)+len(r.turns)+r.windowBytes+s.sendingBytes+s.wholeBytes+s.relays.ownWrites != 0 {
				t.Errorf("seed %d: left are %d images, %d turns, and %d bytes in the window", seed, len(r.images), len(r.turns), r.windowBytes)
			}
		})
	}
}
