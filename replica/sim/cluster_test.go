package sim

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

var root = volume.Cred{}

func createOp(name string, id volume.RequestID) volume.Op {
	mode := uint32(0o644)
	return volume.Op{Kind: volume.Create, How: volume.Guarded, File: volume.RootID, Gen: 1, Name: name, ID: id,
		Cred: root, Set: volume.SetAttrs{Mode: &mode}}
}

// create makes a file and returns its handle.
func (c *Cluster) create(vol volume.ID, name string) volume.Attr {
	c.t.Helper()
	res, err := c.Do(1, vol, createOp(name, volume.RequestID{}), time.Minute)
	if err != nil || res.Err != volume.OK {
		c.t.Fatalf("create %s: %v, errno %d", name, err, res.Err)
	}
	return res.Obj.After
}

func writeOp(f volume.Attr, off uint64, data []byte) volume.Op {
	return volume.Op{Kind: volume.Write, File: f.File, Gen: f.Gen, Offset: off, Count: uint32(len(data)), Data: data, Cred: root}
}

func readOp(f volume.Attr, off uint64, n uint32) volume.Op {
	return volume.Op{Kind: volume.Read, File: f.File, Gen: f.Gen, Offset: off, Count: n, Cred: root}
}

// Goal: what was written through one node is read through every other, also after the primary
// has gone, and the lost node catches up when it is back.
func TestCluster_PrimaryLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 1, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		data := bytes.Repeat([]byte("trinas! "), 512)
		if res, err := c.Do(2, vol, writeOp(f, 0, data), time.Second); err != nil || res.Err != 0 {
			t.Fatalf("write: %v, errno %d", err, res.Err)
		}
		old := c.Primary(vol)
		c.Crash(old)
		lost := time.Now()
		for id := uint64(1); id <= 3; id++ {
			if id == old {
				continue
			}
			res, err := c.Do(id, vol, readOp(f, 0, 4096), 10*time.Second)
			if err != nil || !bytes.Equal(res.Data, data) {
				t.Fatalf("read through node %d after the loss: %v, errno %d, %d bytes", id, err, res.Err, len(res.Data))
			}
		}
		if d := time.Since(lost); d > 500*time.Millisecond {
			t.Errorf("the survivors served again after %s, want within 500 ms", d)
		}
		for i := range 200 {
			if res, err := c.Do(old%3+1, vol, writeOp(f, uint64(i)*4096, data), time.Second); err != nil || res.Err != 0 {
				t.Fatalf("write %d: %v, errno %d", i, err, res.Err)
			}
		}
		c.Start(old)
		c.waitUpToDate(vol)
	})
}

// Goal: a primary that dies is replaced as quickly when the member that campaigns first lacks what the
// other one has. Method: nothing of the primary's reaches the member with the lower id while it writes;
// then it is gone.
func TestCluster_PrimaryLostAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for seed := uint64(1); seed <= 20; seed++ {
			c := New(t, seed, 3)
			vol := c.Volume("v")
			f := c.create(vol, "f")
			old := c.Primary(vol)
			behind := uint64(1)
			if old == 1 {
				behind = 2
			}
			c.Net.Cut(old, behind)
			if res, err := c.Do(old, vol, writeOp(f, 0, make([]byte, 4096)), time.Second); err != nil || res.Err != 0 {
				t.Fatalf("write: %v, errno %d", err, res.Err)
			}
			c.Crash(old)
			lost := time.Now()
			res, err := c.Do(6-old-behind, vol, writeOp(f, 0, make([]byte, 4096)), 10*time.Second)
			if d := time.Since(lost); err != nil || res.Err != 0 || d > 600*time.Millisecond {
				t.Errorf("seed %d: a write after %s, want within 600 ms: %v, errno %d", seed, d, err, res.Err)
			}
			c.Close()
		}
	})
}

func (c *Cluster) waitUpToDate(vol volume.ID) {
	c.t.Helper()
	for range 2000 {
		s := c.Node(c.Primary(vol)).Status(context.Background())
		for _, v := range s.Volumes {
			good := v.ID == vol && len(v.Replicas) == 3
			for _, r := range v.Replicas {
				good = good && r.State == "UpToDate" && r.LagEntries == 0
			}
			if good {
				return
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
	c.t.Fatalf("replicas do not catch up: %+v", c.Node(c.Primary(vol)).Status(context.Background()).Volumes)
}

// Goal: a planned hand-over is hardly seen: the longest wait of a steady writer stays short.
func TestCluster_HandOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 2, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		for round := range 6 {
			from := c.Primary(vol)
			to := from%3 + 1
			writer := (to % 3) + 1
			done := make(chan error)
			go func() {
				ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
				defer cancel()
				done <- c.Node(writer).Transfer(ctx, "v", fmt.Sprintf("node%d", to))
			}()
			var longest time.Duration
			for range 100 {
				start := time.Now()
				if res, err := c.Do(writer, vol, writeOp(f, 0, make([]byte, 4096)), 5*time.Second); err != nil || res.Err != 0 {
					t.Fatalf("round %d: write: %v, errno %d", round, err, res.Err)
				}
				longest = max(longest, time.Since(start))
			}
			if err := <-done; err != nil {
				t.Fatalf("hand over: %v", err)
			}
			if p := c.Primary(vol); p != to {
				t.Errorf("primary is node %d, want %d", p, to)
			}
			if longest > 200*time.Millisecond {
				t.Errorf("round %d: longest wait %s, want under 200 ms", round, longest)
			}
		}
	})
}

// Goal: a hand-over whose message to the receiver is lost is asked for again, and does not wait for ever.
func TestCluster_HandOverLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 2, 3)
		vol := c.Volume("v")
		c.create(vol, "f")
		from := c.Primary(vol)
		to := from%3 + 1
		c.Net.SetWeather(Weather{Lose: 1}) // in silence: nobody tells raft
		done := make(chan error)
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			done <- c.Node(from).Transfer(ctx, "v", fmt.Sprintf("node%d", to))
		}()
		time.Sleep(10 * time.Millisecond)
		c.Net.SetWeather(Weather{})
		healed := time.Now()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if d := time.Since(healed); d > 3*time.Second || c.Primary(vol) != to {
			t.Errorf("%s after the way was free again node %d is primary, want %d", d, c.Primary(vol), to)
		}
	})
}

// Goal: reads do not stay slow after a hand-over has failed, and a writer hardly notices the cure.
func TestCluster_HandOverAbandoned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 2, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		from := c.Primary(vol)
		c.Net.SetWeather(Weather{Lose: 1})
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
		defer cancel()
		if err := c.Node(from).Transfer(ctx, "v", fmt.Sprintf("node%d", from%3+1)); err == nil {
			t.Fatal("the hand-over has succeeded without a network")
		}
		c.Net.SetWeather(Weather{})
		time.Sleep(2 * time.Second)
		slowReads := func() uint64 {
			before := c.figures(from).LeaseMisses
			for range 50 {
				began := time.Now()
				for _, op := range []volume.Op{writeOp(f, 0, make([]byte, 4096)), readOp(f, 0, 4096)} {
					if res, err := c.Do(from, vol, op, 5*time.Second); err != nil || res.Err != volume.OK {
						t.Fatalf("operation %d: errno %d, %v", op.Kind, res.Err, err)
					}
				}
				if took := time.Since(began); took > 200*time.Millisecond {
					t.Errorf("a write and a read took %s", took)
				}
				time.Sleep(20 * time.Millisecond)
			}
			return c.figures(from).LeaseMisses - before
		}
		if n := slowReads(); n != 50 {
			t.Fatalf("%d of 50 reads went without the lease that was given up", n)
		}
		for range 4 {
			slowReads()
		}
		if n := slowReads(); n != 0 || c.Primary(vol) != from {
			t.Errorf("%d of 50 reads went without a lease; the primary is node %d, and was node %d", n, c.Primary(vol), from)
		}
	})
}

// Goal: a primary that is cut off never answers a read with what the others have changed since
// (Raft thesis §6.4: reads need a lease or a round). Its connections look refused, so that the
// others elect another as soon as their promise is over, long before it steps down by itself.
func TestCluster_IsolatedPrimaryServesNothingStale(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 3, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		old := c.Primary(vol)
		one, two := bytes.Repeat([]byte{1}, 4096), bytes.Repeat([]byte{2}, 4096)
		other := old%3 + 1
		if res, err := c.Do(other, vol, writeOp(f, 0, one), time.Second); err != nil || res.Err != 0 {
			t.Fatal(err, res.Err)
		}
		time.Sleep(time.Second) // the primary has a lease by now
		c.Net.Isolate(old)
		c.Net.Refuse(old)
		began := time.Now()
		stale := make(chan string, 1)
		stop := make(chan struct{})
		written := make(chan struct{})
		go func() { // a reader on the old primary, all the while
			defer close(stale)
			for {
				select {
				case <-stop:
					return
				default:
				}
				after := false
				select {
				case <-written:
					after = true
				default:
				}
				res, err := c.Do(old, vol, readOp(f, 0, 4096), 200*time.Millisecond)
				if err == nil && after && !bytes.Equal(res.Data, two) {
					stale <- "read the old content after the new was acknowledged"
					return
				}
				time.Sleep(time.Millisecond)
			}
		}()
		if res, err := c.Do(other, vol, writeOp(f, 0, two), 30*time.Second); err != nil || res.Err != 0 {
			t.Fatalf("write on the majority's side: %v, errno %d", err, res.Err)
		}
		close(written)
		if d := time.Since(began); d > 600*time.Millisecond {
			t.Errorf("the others wrote after %s: too late to tempt the old primary", d)
		}
		time.Sleep(3 * time.Second)
		c.Net.Rejoin(old)
		res, err := c.Do(old, vol, readOp(f, 0, 4096), 10*time.Second)
		if err != nil || !bytes.Equal(res.Data, two) {
			t.Errorf("read after the heal: %v, errno %d", err, res.Err)
		}
		close(stop)
		if s, ok := <-stale; ok {
			t.Error(s)
		}
	})
}

// Goal: a write is answered only when a majority has it. Method: the primary is cut off; a write to
// it must not be answered, however it was asked for, and after the loss of that primary the others
// continue without it.
func TestCluster_NoAnswerWithoutMajority(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 4, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		data := bytes.Repeat([]byte{7}, 4096)
		p := c.Primary(vol)
		if res, err := c.Do(p, vol, writeOp(f, 0, data), time.Second); err != nil || res.Err != 0 {
			t.Fatal(err, res.Err)
		}
		c.Net.Isolate(p)
		if res, err := c.Do(p, vol, writeOp(f, 4096, data), 3*time.Second); err != ErrTimeout {
			t.Errorf("a write without a majority was answered: %v, errno %d", err, res.Err)
		}
		c.Crash(p)
		if res, err := c.Do(p%3+1, vol, readOp(f, 0, 8192), 10*time.Second); err != nil || !bytes.Equal(res.Data, data) {
			t.Errorf("read after the loss: %v, errno %d, %d bytes", err, res.Err, len(res.Data))
		}
	})
}

// Goal: an operation that is sent again after its answer was lost takes effect once, also at
// another primary.
func TestCluster_RepeatedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 5, 3)
		vol := c.Volume("v")
		id := volume.RequestID{Client: 42, XID: 7, Sum: 9}
		first, err := c.Do(1, vol, createOp("once", id), time.Second)
		if err != nil || first.Err != 0 {
			t.Fatal(err, first.Err)
		}
		c.Crash(c.Primary(vol))
		for node := uint64(1); node <= 3; node++ {
			if c.Node(node) == nil {
				continue
			}
			again, err := c.Do(node, vol, createOp("once", id), 10*time.Second)
			if err != nil || again.Err != volume.OK || again.Obj.After.File != first.Obj.After.File {
				t.Errorf("repeated: %v, errno %d, file %d, want %d", err, again.Err, again.Obj.After.File, first.Obj.After.File)
			}
			if res, err := c.Do(node, vol, createOp("once", volume.RequestID{Client: 42, XID: 8}), time.Second); err != nil || res.Err != volume.EEXIST {
				t.Errorf("a new request: %v, errno %d, want EEXIST", err, res.Err)
			}
		}
	})
}
