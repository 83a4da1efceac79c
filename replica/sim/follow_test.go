package sim

import (
	"bytes"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

// Goal: a volume's primary is soon where most of its operations come from, and stays where it is while two nodes use the volume alike, or
// hardly anybody does.
func TestCluster_PrimaryFollows(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 14, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		// use reads, and writes now and then, once in every pause through each of some nodes in turn.
		use := func(pause time.Duration, nodes ...uint64) {
			for end := time.Now().Add(time.Minute); time.Now().Before(end); {
				for i, node := range nodes {
					op := readOp(f, 0, 4096)
					if i == 0 {
						op = writeOp(f, 0, make([]byte, 4096))
					}
					if res, err := c.Do(node, vol, op, time.Second); err != nil || res.Err != volume.OK {
						t.Fatalf("through node %d: errno %d, %v", node, res.Err, err)
					}
					time.Sleep(pause)
				}
			}
		}
		first := c.Primary(vol)
		second, third := first%3+1, (first+1)%3+1
		use(time.Second, second)
		if now := c.Primary(vol); now != first {
			t.Errorf("the primary went from node %d to %d for an operation a second", first, now)
		}
		use(10*time.Millisecond, second, third)
		if now := c.Primary(vol); now != first {
			t.Errorf("the primary went from node %d to %d, which half of the operations come from", first, now)
		}
		for _, node := range []uint64{second, third, first} {
			use(10*time.Millisecond, node, node, node, node, node%3+1)
			if now := c.Primary(vol); now != node {
				t.Errorf("the primary is node %d, and most operations come from node %d", now, node)
			}
		}
	})
}

// Goal: the primaries of volumes that all nodes use spread over the nodes, and then stay. Idle volumes,
// and those that only one node uses, do not move.
func TestCluster_PrimariesSpread(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 15, 3)
		names := []string{"a", "b", "local", "idle"}
		var vols []volume.ID
		var files []volume.Attr
		for _, name := range names {
			vol := c.Volume(name)
			vols, files = append(vols, vol), append(files, c.create(vol, "f"))
			if err := c.Node(1).Transfer(t.Context(), name, c.Node(1).Name()); err != nil {
				t.Fatal(err)
			}
		}
		use := func() (primaries []uint64) {
			for i, end := uint64(0), time.Now().Add(70*time.Second); time.Now().Before(end); i++ {
				for v, node := range []uint64{i%3 + 1, i%3 + 1, 1} {
					if res, err := c.Do(node, vols[v], writeOp(files[v], 0, []byte("x")), 2*time.Second); err != nil || res.Err != volume.OK {
						t.Fatalf("%s through node %d: errno %d, %v", names[v], node, res.Err, err)
					}
				}
				time.Sleep(30 * time.Millisecond)
			}
			for _, vol := range vols {
				primaries = append(primaries, c.Primary(vol))
			}
			return primaries
		}
		spread := use()
		if !slices.Equal(slices.Sorted(slices.Values(spread[:2])), []uint64{2, 3}) || spread[2] != 1 || spread[3] != 1 {
			t.Errorf("the primaries of %v are %v", names, spread)
		}
		if later := use(); !slices.Equal(later, spread) {
			t.Errorf("the primaries went on from %v to %v", spread, later)
		}
	})
}

// writeFor writes that many bytes through a node, often enough to attract the primary.
func (c *Cluster) writeFor(length time.Duration, node uint64, vol volume.ID, f volume.Attr, size int) {
	data := bytes.Repeat([]byte{1}, size)
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(35 * time.Millisecond) {
		c.doWithin(2*time.Second, node, vol, writeOp(f, 0, data))
	}
}

// Goal: only small writes attract the primary, and never against an admin's choice.
func TestCluster_PrimaryStays(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 16, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		want := func(primary uint64, when string) {
			if now := c.Primary(vol); now != primary {
				t.Errorf("%s, the primary is node %d", when, now)
			}
		}
		c.Transfer(vol, 1)
		c.writeFor(45*time.Second, 2, vol, f, 64<<10)
		want(1, "after large writes on node 2")
		c.must(c.Node(2).ChoosePrimary(t.Context(), "v", "node3"))
		c.writeFor(45*time.Second, 2, vol, f, 512)
		want(3, "after node 3 was chosen")
		c.must(c.Node(2).ChoosePrimary(t.Context(), "v", ""))
		c.writeFor(45*time.Second, 2, vol, f, 512)
		want(2, "after the choice was left to the cluster")
	})
}

// Goal: the primary leaves a much slower port, and its guests do not draw it back. An admin can put it there.
func TestCluster_PrimaryAvoidsSlowPort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		speeds := []int64{10 * gigabit, 10 * gigabit, gigabit}
		c := New(t, 17, 3, func(o *replica.Options) { o.PortBytesPerSecond, speeds = speeds[0], speeds[1:] })
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.Transfer(vol, 3)
		c.writeFor(15*time.Second, 3, vol, f, 512)
		first, moves := c.Primary(vol), c.Node(1).Stats().Volumes[0].Primaries
		if c.writeFor(45*time.Second, 3, vol, f, 512); first == 3 || c.Node(1).Stats().Volumes[0].Primaries != moves {
			t.Errorf("the primary was node %d, and is node %d", first, c.Primary(vol))
		}
		c.must(c.Node(3).ChoosePrimary(t.Context(), "v", "node3"))
		if time.Sleep(25 * time.Second); c.Primary(vol) != 3 {
			t.Error("the primary has left the chosen node")
		}
	})
}
