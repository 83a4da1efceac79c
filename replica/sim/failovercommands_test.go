package sim

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/placement"
)

// slowVote is how long a vote takes in these tests, which makes a failover last for seconds.
const slowVote = 300 * time.Millisecond

// failPrimaryPool unmounts the pool of bulk's primary, node 1, and returns while bulk has no primary.
func (c *poolCase) failPrimaryPool() {
	c.t.Helper()
	c.awaitProblems()
	c.slowDisk(2, slowVote)
	c.slowDisk(3, slowVote)
	c.mount(1, "hdd", nil)
	c.eventually("the replica has failed", func() bool { return !c.inService(c.bulk, 1) })
	if v := c.bulkStatus(1); v.Primary != "" {
		c.t.Fatalf("%s is the primary already, so the test proves nothing", v.Primary)
	}
}

// addSmallNode adds node 4, whose pool is too small for bulk.
func (c *poolCase) addSmallNode() {
	c.Join("node4", c.token())
	c.AddPool(4, "hdd")
	c.hdd(4).SetSpace(poolReserveBytes + poolImageBytes/2)
	time.Sleep(10 * time.Second)
}

// Goal: a command that is typed during a failover has the same result as after it. It takes no good replica
// for outdated, and no volume for empty.
func TestCommands_DuringFailover(t *testing.T) {
	t.Parallel()
	rebuildPool := func(freeBytes int64) func(*poolCase) error {
		return func(c *poolCase) error {
			c.failPrimaryPool()
			c.mount(1, "hdd", c.newPoolDisk(1))
			c.hdd(1).SetSpace(poolReserveBytes + freeBytes)
			_, err := c.Node(1).RebuildPool(c.t.Context(), "hdd", "")
			return err
		}
	}
	for _, test := range []struct {
		name    string
		command func(*poolCase) error
		refusal string
		witness bool // in place of node 3
	}{
		{name: "pool rebuild", command: rebuildPool(2 * poolImageBytes)},
		{name: "pool rebuild beside a witness", command: rebuildPool(2 * poolImageBytes), witness: true},
		{name: "pool rebuild on a small disk", command: rebuildPool(poolImageBytes / 2), refusal: "mount a larger disk"},
		{name: "volume rebuild", command: func(c *poolCase) error {
			c.failPrimaryPool()
			return c.Node(1).RebuildReplica(c.t.Context(), "bulk", true)
		}},
		{name: "volume replicas", command: func(c *poolCase) error {
			c.failPrimaryPool()
			return c.Node(1).SetReplicas(c.t.Context(), "bulk", 1)
		}},
		{name: "volume move to a small disk", refusal: "needs 6.0 MiB", command: func(c *poolCase) error {
			c.addSmallNode()
			c.failPrimaryPool()
			return c.Node(1).MoveVolume(c.t.Context(), "bulk", "node1", "node4")
		}},
		{name: "node remove beside a small disk", refusal: "of volume bulk: free space", command: func(c *poolCase) error {
			c.addSmallNode()
			c.failPrimaryPool()
			return c.Node(4).RemoveNode(c.t.Context(), "node1")
		}},
		{name: "volume set to a small pool", refusal: "for the replica and to keep 15 % free", command: func(c *poolCase) error {
			for id := range uint64(3) {
				c.AddPool(id+1, "small")
				c.mountedAt(id+1, "small").SetSpace(10 * poolReserveBytes)
			}
			c.mountedAt(2, "small").SetSpace(poolReserveBytes + poolImageBytes)
			time.Sleep(10 * time.Second)
			c.failPrimaryPool()
			_, err := c.Node(1).Configure(c.t.Context(), "bulk", "pool", "small")
			return err
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dataNodes := 3
				if test.witness {
					dataNodes = 2
				}
				c := newPoolCase(New(t, 1, dataNodes, withPoolReserve), test.witness)
				if err := test.command(c); test.refusal == "" {
					c.must(err)
				} else {
					wantRefusal(t, err, test.refusal)
				}
			})
		})
	}
}

// Goal: the same for a node that returns without its data disk, before the others have replaced it as the primary.
func TestCommands_NewDiskDuringFailover(t *testing.T) {
	t.Parallel()
	for _, dataNodes := range []int{2, 3} {
		synctest.Test(t, func(t *testing.T) {
			c := newDisklessCase(t, 9, dataNodes, withPoolReserve)
			c.writeSlots(1, c.vol, c.create(c.vol, "large"), 32, 0)
			c.must(c.Node(1).HandOver(t.Context())) // so that only the volume needs an election
			c.Transfer(c.vol, 1)
			c.awaitOK(2)
			c.slowDisk(2, slowVote)
			c.slowDisk(3, slowVote)
			c.Crash(1)
			c.nodes[0].diskless = errors.New("its disk has failed")
			c.Start(1)
			small := disk.NewMem(1)
			small.SetSpace(poolReserveBytes + mib)
			wantRefusal(t, c.Node(1).PrepareNewDisk(t.Context(), small.FS()), "mount a larger disk")
		})
	}
}

// Goal: a refusal is immediate if no failover can help, and comes after a limited wait if a failover never ends.
func TestCommands_FailoverWaitIsLimited(t *testing.T) {
	t.Parallel()
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		refusedWithin := func(limit time.Duration) {
			t.Helper()
			began := time.Now()
			wantRefusal(t, c.Node(1).RebuildReplica(t.Context(), "bulk", true), "without a majority")
			if took := time.Since(began); took > limit {
				t.Errorf("the refusal took %s, want at most %s", took, limit)
			}
		}
		c.failPrimaryPool()
		c.slowDisk(3, time.Minute)
		refusedWithin(placement.FailoverWait + time.Second)
		c.Crash(3)
		time.Sleep(10 * time.Second)
		refusedWithin(time.Second)
	})
}

// Goal: a node without a working replica knows a volume's size during an election of any length. If no replica
// answers, the size is unknown, and no disk counts as large enough.
func TestCommands_SizeWithoutPrimary(t *testing.T) {
	t.Parallel()
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		time.Sleep(time.Second) // a heartbeat tells the secondaries that the last write is committed
		c.failPrimaryPool()
		if v := c.bulkStatus(1); v.SizeUnknown || v.UsedBytes != poolImageBytes {
			t.Errorf("during the election, the size is %d, and unknown: %t", v.UsedBytes, v.SizeUnknown)
		}
		for _, node := range []uint64{2, 3} {
			c.slowDisk(node, 0)
			c.mount(node, "hdd", nil)
		}
		c.eventually("the size is unknown", func() bool { return c.bulkStatus(1).SizeUnknown })
		c.addSmallNode()
		c.mount(1, "hdd", c.newPoolDisk(1))
		_, err := c.Node(1).RebuildPool(t.Context(), "hdd", "")
		for _, err := range []error{err, c.Node(1).MoveVolume(t.Context(), "bulk", "node1", "node4"), c.Node(4).RemoveNode(t.Context(), "node1")} {
			wantRefusal(t, err, "the size of volume bulk is unknown")
		}
	}, withPoolReserve)
}
