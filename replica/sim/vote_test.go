package sim

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// Goal: a candidate asks for votes once its own is durable. Method: the log of a secondary hangs, and the primary hands over to it;
// the others would elect it at once, without its own vote. Raft paper, figure 2: currentTerm and votedFor are
// on stable storage before others hear of them.
func TestCluster_VoteDurable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 64, 3)
		vol := c.Volume("v")
		c.create(vol, "f")
		c.waitUpToDate(vol)
		old := c.Primary(vol)
		to := old%3 + 1
		c.slowDisk(to, 600*time.Millisecond)
		go func() { _ = c.Node(old).Transfer(context.Background(), "v", c.Node(to).Name()) }()
		for end := time.Now().Add(500 * time.Millisecond); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			for _, v := range c.Node(to).Status(context.Background()).Volumes {
				if v.ID == vol && v.Primary == c.Node(to).Name() {
					t.Fatal("a member leads whose vote for itself is not durable")
				}
			}
		}
		c.slowDisk(to, 0)
		c.create(vol, "g")
	})
}

// Goal: a vote is sent only once it is durable. Method: the primary hands over to the only other node
// that runs, so its vote is needed, and its log takes 600 ms for a sync.
func TestCluster_VoteForOtherDurable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 65, 3)
		vol := c.Volume("v")
		c.create(vol, "f")
		c.waitUpToDate(vol)
		voter := c.Primary(vol)
		candidate := voter%3 + 1
		c.Crash(candidate%3 + 1)
		c.slowDisk(voter, 600*time.Millisecond)
		began := time.Now()
		go func() { _ = c.Node(voter).Transfer(context.Background(), "v", c.Node(candidate).Name()) }()
		for c.Primary(vol) != candidate && time.Since(began) < 5*time.Second {
			time.Sleep(10 * time.Millisecond)
		}
		if took := time.Since(began); took < 600*time.Millisecond || c.Primary(vol) != candidate {
			t.Errorf("node %d is primary after %s, want node %d once the vote for it is durable", c.Primary(vol), took, candidate)
		}
		c.slowDisk(voter, 0)
		c.create(vol, "g")
	})
}

// Goal: a new primary answers no read before it has applied what the old one acknowledged. Method: the
// other nodes apply slowly, so the new primary has a lease long before it has applied the last write.
func TestCluster_NewPrimaryReadsLastWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 66, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		old := c.Primary(vol)
		others := []uint64{old%3 + 1, (old+1)%3 + 1}
		for _, node := range others {
			c.nodes[node-1].trouble.set(func(t *trouble) { t.apply = time.Second })
		}
		const writes, block = 20, 4096
		for n := range uint64(writes) {
			if res, err := c.Do(old, vol, writeOp(f, n*block, make([]byte, block)), 5*time.Second); err != nil || res.Err != 0 {
				t.Fatal(err, res.Err)
			}
		}
		c.Crash(old)
		next := c.Primary(vol)
		time.Sleep(time.Second) // without a lease, a read would ask the majority
		res, err := c.Do(next, vol, volume.Op{Kind: volume.GetAttr, File: f.File, Gen: f.Gen}, time.Minute)
		if err != nil || res.Obj.After.SizeBytes != writes*block {
			t.Errorf("node %d reports %d bytes, want %d: %v, errno %d", next, res.Obj.After.SizeBytes, writes*block, err, res.Err)
		}
		for _, node := range others {
			c.nodes[node-1].trouble.clear()
		}
	})
}

// Goal: a new volume has its primary at once, and not after an election time-out.
func TestCluster_NewVolume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 12, 3)
		c.Volume("first") // the cluster is formed
		began := time.Now()
		c.Volume("second")
		if took := time.Since(began); took > 700*time.Millisecond {
			t.Errorf("it took %s", took)
		}
	})
}
