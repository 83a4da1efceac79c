package sim

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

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
