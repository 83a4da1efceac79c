package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// This file measures the write path on models of an ordinary cluster: gigabit ports, and consumer SSDs.

const gigabit = 125e6

var consumerSSD = drive{500e6, 100 * time.Microsecond, 32, 5 * time.Millisecond}

// ordinaryRun is a cluster whose primary is node 1.
type ordinaryRun struct {
	*Cluster
	vol     volume.ID
	written atomic.Int64 // bytes, by all writers
}

func newOrdinaryRun(t *testing.T, witness bool, change ...func(*replica.Options)) *ordinaryRun {
	nodes := 3
	if witness {
		nodes = 2
	}
	r := &ordinaryRun{Cluster: New(t, 68, nodes, append(change, func(o *replica.Options) { o.SegmentBytes = 16 * mib })...)}
	if witness {
		r.addWitness(0)
	}
	r.vol = r.Volume("v")
	time.Sleep(3 * time.Second) // until all replicas are up to date
	r.Transfer(r.vol, 1)
	r.gather()
	r.Net.SetDelay(100 * time.Microsecond)
	time.Sleep(time.Second) // for the primary's advice
	return r
}

// startWriters has a guest on each of the nodes write its first blocks of that size again and again, at depth 8.
func (r *ordinaryRun) startWriters(blockBytes, blocks int64, nodes ...uint64) (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	data := bytes.Repeat([]byte{1}, int(blockBytes))
	for _, node := range nodes {
		image, next := r.create(r.vol, fmt.Sprint("image", node)), new(atomic.Int64)
		for range 8 {
			running.Go(func() {
				for ctx.Err() == nil {
					op := writeOp(image, uint64((next.Add(1)-1)%blocks*blockBytes), data)
					if res, err := r.Do(node, r.vol, op, mostWait); err != nil || res.Err != volume.OK {
						r.t.Errorf("write through node %d: errno %d, %v", node, res.Err, err)
						return
					}
					r.written.Add(blockBytes)
				}
			})
		}
	}
	return func() { cancel(); running.Wait() }
}

// speed returns the writers' bytes per second during the given time.
func (r *ordinaryRun) speed(during time.Duration) float64 {
	before := r.written.Load()
	time.Sleep(during)
	return float64(r.written.Load()-before) / during.Seconds()
}

func (r *ordinaryRun) sentBytes() (byNode []float64) {
	for _, node := range nodesUpTo(3) {
		byNode = append(byNode, float64(r.Net.bytesSentBy(node)))
	}
	return byNode
}

// Goal: each byte crosses the network once for each other copy, and the ports share that work. Method: the
// ports have a tenth of a gigabit and the writes a quarter of a MiB, which keeps the run small.
func TestHardware_Ports(t *testing.T) {
	for _, c := range []struct {
		name                    string
		witness                 bool
		writers                 []uint64
		leastShare, mostBusiest float64
	}{
		{"on-primary", false, []uint64{1}, 0.95, 1.05},
		{"on-secondary", false, []uint64{2}, 0.95, 1.05},
		{"on-all", false, []uint64{1, 2, 3}, 1.3, 0.75},
		{"on-both-beside-a-witness", true, []uint64{1, 2}, 1.8, 0.55},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const port, length = gigabit / 10, 2 * time.Second
				r := newOrdinaryRun(t, c.witness)
				r.Net.setPortSpeed(port)
				defer r.startWriters(mib/4, 8, c.writers...)()
				time.Sleep(time.Second)
				before := r.sentBytes()
				speed := r.speed(length)
				all, busiest := 0.0, 0.0
				for i, after := range r.sentBytes() {
					perByte := (after - before[i]) / speed / length.Seconds()
					all, busiest = all+perByte, max(busiest, perByte)
				}
				t.Logf("model: ports, guests %-26s %.2f of a port; per byte, all ports send %.2f and the busiest %.2f", c.name, speed/port, all, busiest)
				if copies := map[bool]float64{false: 2, true: 1}[c.witness]; speed/port < c.leastShare || busiest > c.mostBusiest || all > copies*1.05 {
					t.Errorf("at least %.2f of a port is expected, and at most %.2f and %.2f bytes", c.leastShare, copies*1.05, c.mostBusiest)
				}
			})
		})
	}
}

// lagOf returns by how much the primary reports a replica to be behind.
func (r *ordinaryRun) lagOf(node uint64) time.Duration {
	v := r.Node(1).Status(r.t.Context()).Volumes[0]
	i := slices.IndexFunc(v.Replicas, func(s replica.ReplicaStatus) bool { return s.Node == fmt.Sprint("node", node) })
	return time.Duration(v.Replicas[i].LagSec * float64(time.Second))
}
