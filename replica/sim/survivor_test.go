package sim

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// counters are blocks that are written with ever higher numbers, one after the other.
type counters struct {
	c     *Cluster
	vol   volume.ID
	f     volume.Attr
	sent  [4]uint64 // the last number that was sent to each
	acked [4]uint64 // the last that was acknowledged
}

func (n *counters) write(node uint64, block int) {
	n.sent[block]++
	b := make([]byte, 4096)
	binary.LittleEndian.PutUint64(b, n.sent[block])
	if res, err := n.c.Do(node, n.vol, writeOp(n.f, uint64(block)*4096, b), 2*time.Second); err == nil && res.Err == volume.OK {
		n.acked[block] = n.sent[block]
	}
}

// check reads a block through a node: what is answered is no older than least, and was written. No answer is none.
func (n *counters) check(node uint64, block int, least uint64) error {
	res, err := n.c.Do(node, n.vol, readOp(n.f, uint64(block)*4096, 4096), 2*time.Second)
	if err != nil || res.Err != volume.OK || len(res.Data) < 8 {
		return nil
	}
	if got := binary.LittleEndian.Uint64(res.Data); got < least || got > n.sent[block] {
		return fmt.Errorf("block %d through node %d is %d: %d was acknowledged, %d sent", block, node, got, least, n.sent[block])
	}
	return nil
}

// Goal: whatever a node had acknowledged with others is there when it continues alone, and nobody reads anything older afterwards, also not through the lost nodes,
// which come back in any order. Method: seeds. One node is lost, so that all that is acknowledged then is on the other two; then one of those;
// a network that loses and delays, restarts and hand-overs before and after.
func TestSurvive_Seeds(t *testing.T) {
	t.Parallel()
	seeds.Each(t, 5, 30, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { surviveSeed(t, seed) })
	})
}

func surviveSeed(t *testing.T, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 99))
	c := New(t, seed, 3, func(o *replica.Options) { o.CheckpointInterval = 5 * time.Second })
	vol := c.Volume("v")
	n := &counters{c: c, vol: vol, f: c.create(vol, "f")}
	c.waitUpToDate(vol)
	order := r.Perm(3)
	first, second, left := uint64(order[0]+1), uint64(order[1]+1), uint64(order[2]+1)
	work := func(nodes []uint64, writes int) {
		for range writes {
			if r.IntN(20) == 0 {
				time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
			}
			n.write(nodes[r.IntN(len(nodes))], r.IntN(len(n.sent)))
		}
	}
	if r.IntN(2) == 0 {
		c.Net.SetWeather(Weather{Lose: 0.02, Duplicate: 0.02, Delay: 0.1, MaxDelay: 50 * time.Millisecond})
	}
	work([]uint64{1, 2, 3}, r.IntN(60))
	c.Crash(first)
	work([]uint64{second, left}, r.IntN(60))
	if r.IntN(3) == 0 {
		c.Restart(left)
		work([]uint64{second, left}, r.IntN(20))
	}
	c.Crash(second)
	c.Net.SetWeather(Weather{})
	time.Sleep(time.Duration(r.IntN(30)) * time.Second)
	if r.IntN(2) == 0 {
		c.Crash(left)
		c.Start(left)
		time.Sleep(3 * time.Second)
	}
	had := n.acked
	c.survive(left, []string{fmt.Sprintf("node%d", first), fmt.Sprintf("node%d", second)})
	for block := range n.sent {
		if err := n.check(left, block, had[block]); err != nil {
			t.Error(err)
		}
	}
	back := []uint64{first, second}
	for range 60 {
		if len(back) > 0 && r.IntN(10) == 0 {
			c.Start(back[0])
			back = back[1:]
		}
		block := r.IntN(len(n.sent))
		n.write(left, block)
		if err := n.check(uint64(r.IntN(3)+1), block, n.acked[block]); err != nil {
			t.Error(err)
		}
	}
	for block := range n.sent {
		if n.acked[block] <= had[block] {
			t.Errorf("block %d was not written since", block)
		}
	}
}
