package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// Goal: also when secondaries answer reads, each answer is one that a single copy could have given, whatever goes wrong while guests move.
// Method: a guest writes and reads the blocks of its image with several requests at once, through the node on which it is active, and
// others read them through all nodes. Meanwhile it moves from node to node, as in live migrations, while nodes are lost, cut off, suspended,
// slow to apply, and hand over to each other. Checked is the linearizability of each block (history_test.go); and that enough reads were
// answered by secondaries to tell.
func TestSim_NearReads(t *testing.T) {
	t.Parallel()
	const enoughSeeds = 20 // for their average to count
	var near atomic.Uint64
	runs := uint64(seeds.Each(t, 2, enoughSeeds, func(t *testing.T, seed uint64) {
		s := &moving{history: &history{start: time.Now()}}
		defer func() { // also when the bubble has failed, which ends this goroutine
			s.history.check(t)
			if near.Add(s.near); t.Failed() {
				t.Log(strings.Join(s.story, "\n"))
			}
		}()
		synctest.Test(t, func(t *testing.T) { s.run(t, seed) })
	}))
	t.Cleanup(func() {
		if runs >= enoughSeeds && near.Load() < 100*runs {
			t.Errorf("%d reads of each seed were answered by secondaries: too few", near.Load()/runs)
		}
	})
}

// moving is a guest that moves.
type moving struct {
	c       *Cluster
	rng     *rand.Rand // of what happens
	vol     volume.ID
	file    volume.Attr
	home    atomic.Uint64 // the node through which the guest writes
	value   atomic.Uint64
	history *history
	near    uint64 // reads that secondaries have answered, at least
	story   []string
}

const (
	movingTime   = 30 * time.Second
	movingBlocks = 16 // in eight extents
)

// at is where a block is: two in each extent.
func at(block int) uint64 { return uint64(block/2)*volume.ExtentBytes + uint64(block%2)*blockBytes }

func (s *moving) tell(format string, args ...any) {
	s.story = append(s.story, fmt.Sprintf("%9.3f s ", time.Since(s.history.start).Seconds())+fmt.Sprintf(format, args...))
}

func (s *moving) run(t *testing.T, seed uint64) {
	s.rng = rand.New(rand.NewPCG(seed, 41))
	// A checkpoint that waits for a disk which stands still would keep the bubble's clock from going on.
	adjust := []func(*replica.Options){func(o *replica.Options) { o.CheckpointInterval = time.Hour }}
	if s.rng.IntN(2) == 0 {
		adjust = append(adjust, driftingClock(s.rng))
	}
	s.c = New(t, 4000+seed, 3, adjust...)
	s.vol = s.c.Volume("v")
	s.file = s.c.create(s.vol, "disk")
	if res, err := s.c.Do(1, s.vol, writeOp(s.file, 16<<20, make([]byte, blockBytes)), time.Second); err != nil || res.Err != volume.OK {
		t.Fatal(err, res.Err)
	}
	s.home.Store(1)
	if err := s.c.activate(1, "disk", time.Second); err != nil {
		t.Fatal(err)
	}
	time.Sleep(10 * time.Second) // nodes that have just started read nothing by themselves
	s.history.start = time.Now()
	var all sync.WaitGroup
	stop := make(chan struct{})
	client := func(number int, do func(number int, rng *rand.Rand)) {
		rng := rand.New(rand.NewPCG(seed, uint64(number)))
		all.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(time.Duration(rng.IntN(20)) * time.Millisecond):
					do(number, rng)
				}
			}
		})
	}
	for i := range 3 {
		client(i, s.guest)
	}
	for i := range 2 {
		client(3+i, func(number int, rng *rand.Rand) { s.read(number, 1+rng.Uint64N(3), rng.IntN(movingBlocks)) })
	}
	client(5, func(int, *rand.Rand) { s.c.gather() })
	for time.Since(s.history.start) < movingTime {
		s.happen()
		time.Sleep(time.Duration(s.rng.IntN(1500)) * time.Millisecond)
		s.repair(3)
		s.move()
	}
	s.repair(4)
	close(stop)
	all.Wait()
	for id := uint64(1); id <= 3; id++ {
		s.near += s.c.nearReads(id)
	}
}

// guest does one thing that the guest wants.
func (s *moving) guest(number int, rng *rand.Rand) {
	block, node := rng.IntN(movingBlocks), s.home.Load()
	if rng.IntN(16) > 0 {
		s.read(number, node, block)
		return
	}
	h := s.history
	in := blockOp{block: block, write: true, value: s.value.Add(1)}
	op := writeOp(s.file, at(block), encodeValue(in.value))
	op.ID = volume.RequestID{Client: uint64(number + 1), XID: uint32(in.value)}
	called := h.now()
	for { // until it is answered, as its kernel does, also when the guest has moved meanwhile
		res, err := s.c.Do(node, s.vol, op, 5*time.Second)
		switch {
		case err != nil:
			time.Sleep(10 * time.Millisecond)
			continue
		case res.Err == volume.OK:
			h.add(&h.blocks, number, in, nil, called, true)
		case res.Err != volume.EFENCED:
			h.fault("write through node %d: errno %d", node, res.Err)
		}
		return
	}
}

func (s *moving) read(number int, node uint64, block int) {
	h := s.history
	called := h.now()
	res, err := s.c.Do(node, s.vol, readOp(s.file, at(block), blockBytes), time.Second)
	if err != nil {
		return
	}
	value, whole := decodeValue(res.Data)
	if res.Err != volume.OK || !whole {
		h.fault("read of block %d through node %d: errno %d, one value: %t", block, node, res.Err, whole)
		return
	}
	h.add(&h.blocks, number, blockOp{block: block}, value, called, true)
}

// happen has something go wrong with a node, or an admin do something.
func (s *moving) happen() {
	id := 1 + s.rng.Uint64N(3)
	up := s.c.Node(id) != nil
	switch s.rng.IntN(10) {
	case 0:
		s.tell("node %d loses power", id)
		s.near += s.c.nearReads(id)
		s.c.Crash(id)
	case 1:
		if up {
			s.tell("restart node %d", id)
			s.near += s.c.nearReads(id)
			s.c.Restart(id)
		}
	case 2:
		s.tell("isolate node %d", id)
		s.c.Net.Isolate(id)
	case 3:
		s.tell("node %d looks gone", id)
		s.c.Net.Isolate(id)
		s.c.Net.Refuse(id)
	case 4, 5:
		s.tell("node %d stands still", id)
		s.c.Pause(id)
	case 6:
		slow := time.Duration(s.rng.IntN(100)) * time.Millisecond
		s.tell("node %d takes %s to apply", id, slow)
		s.c.nodes[id-1].trouble.set(func(t *trouble) { t.write = slow })
	case 7, 8:
		if up {
			s.c.Resume(id)
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			err := s.c.Node(id).Transfer(ctx, "v", fmt.Sprintf("node%d", id))
			cancel()
			s.tell("node %d is to be the primary: %v", id, err)
		}
	case 9:
		w := Weather{Lose: s.rng.Float64() / 20, Delay: s.rng.Float64() / 5, MaxDelay: time.Millisecond * time.Duration(1+s.rng.IntN(200))}
		s.tell("weather %+v", w)
		s.c.Net.SetWeather(w)
	}
}

// repair makes all well with so many of four nodes.
func (s *moving) repair(ofFour int) {
	s.c.Net.SetWeather(Weather{})
	for id := uint64(1); id <= 3; id++ {
		if s.rng.IntN(4) >= ofFour {
			continue
		}
		s.c.nodes[id-1].trouble.clear()
		s.c.Resume(id)
		s.c.Net.Rejoin(id)
		if s.c.Node(id) == nil {
			s.tell("start node %d", id)
			s.c.Start(id)
		}
	}
}

// move takes the guest to another node, as a live migration does, if that can be done now.
func (s *moving) move() {
	from := s.home.Load()
	to := []uint64{from%3 + 1, (from+1)%3 + 1}[s.rng.IntN(2)]
	if s.rng.IntN(3) > 0 || slices.Contains([]*replica.Node{s.c.Node(from), s.c.Node(to)}, nil) {
		return
	}
	s.c.Resume(from) // who asks a node that stands still waits for it
	s.c.Resume(to)
	err := s.c.activate(to, "disk", time.Second)
	s.tell("the guest goes from node %d to %d: %v", from, to, err)
	if err != nil {
		return
	}
	s.home.Store(to)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := s.c.Node(from).Deactivate(ctx, "v", "disk"); err != nil {
		s.tell("it stays active on node %d: %v", from, err)
	}
}
