package sim

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"trinas/replica/transport"
	"trinas/replica/volume"
)

// untilIdle is longer than nodes probe at the full rate after a guest's request.
const untilIdle = 70 * time.Second

// Goal: an idle node sends less than 1.5 GB a day, also while Proxmox and the agent itself poll the volume.
func TestIdleLinks_Traffic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 1, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		for i := range 9 {
			c.Volume(fmt.Sprint("v", i))
		}
		time.Sleep(untilIdle)
		var sent [3]atomic.Int64
		count := func(from uint64, bytes int) { sent[from-1].Add(int64(headerBytes + bytes)) }
		c.Net.Listen(listener{
			message: func(from, _ uint64, m transport.Message) { count(from, proto.Size(m.Raft)) },
			call:    func(from, _ uint64, request []byte) { count(from, len(request)) },
			answer:  func(from, _ uint64, _, answer []byte) { count(from, len(answer)) },
			probe:   func(from, to uint64, padBytes int) { count(from, padBytes); count(to, padBytes) },
		})
		began, record := time.Now(), readOp(f, 0, blockBytes)
		record.Housekeeping = true
		for _, op := range slices.Repeat([]volume.Op{record, {Kind: volume.GetAttr, File: f.File, Gen: f.Gen}}, 6) {
			_, err := c.Do(1, vol, op, time.Second)
			c.must(err)
			time.Sleep(10 * time.Second)
		}
		for i := range sent {
			daily := float64(sent[i].Load()) / time.Since(began).Hours() * 24 / 1e9
			if t.Logf("node %d sends %.2f GB a day", i+1, daily); daily > 1.5 {
				t.Fail()
			}
		}
	})
}

// Goal: one guest that only reads on the primary is enough for all nodes to notice a fault within seconds,
// even if it begins together with the fault. An idle cluster takes a minute more at most. A fault that all
// share moves no primary.
func TestIdleLinks_Detection(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		port       Port
		used, idle time.Duration
	}{
		{Port{MaxBytes: 8950}, 3 * time.Second, 65 * time.Second},
		{Port{BytesPerSecond: 1_250_000}, 5 * time.Second, 67 * time.Second},
		{Port{Loss: 0.33}, 15 * time.Second, 15 * time.Second}, // losses are random, and the last of six links counts
	} {
		for guest, within := range map[string]time.Duration{"runs": fault.used, "begins": fault.used, "none": fault.idle} {
			if testing.Short() && (fault.port.MaxBytes == 0 || guest != "begins") {
				continue
			}
			t.Run(fmt.Sprintf("%+v/guest %s", fault.port, guest), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := New(t, 1, 3)
					vol := c.Volume("v")
					read := readOp(c.create(vol, "f"), 0, blockBytes)
					c.Transfer(vol, 1)
					term := c.status(1).Volumes[0].Term
					time.Sleep(untilIdle)
					if guest != "none" {
						_, err := c.Do(1, vol, read, time.Second)
						c.must(err)
					}
					if guest == "runs" {
						time.Sleep(50 * time.Second)
					}
					for id := range uint64(3) {
						c.Net.SetPort(id+1, fault.port)
					}
					began := time.Now()
					for c.faultyLinks() < 6 {
						if time.Sleep(100 * time.Millisecond); time.Since(began) > within {
							t.Fatalf("%d of 6 links are faulty after %s", c.faultyLinks(), within)
						}
					}
					t.Log("noticed after", time.Since(began))
					if time.Sleep(mostWait); fault.port.Loss == 0 && c.status(1).Volumes[0].Term != term {
						t.Error("the primary has changed")
					}
				})
			})
		}
	}
}

// faultyLinks counts each direction separately.
func (c *Cluster) faultyLinks() (count int) {
	for id := range uint64(len(c.nodes)) {
		for _, peer := range c.Node(id + 1).Known().Nodes {
			for _, l := range peer.LinkList() {
				if l.State.Faulty() {
					count++
				}
			}
		}
	}
	return count
}

// Goal: the rare large probes of an idle pair neither look like a split nor hide one.
func TestIdleLinks_Split(t *testing.T) {
	t.Parallel()
	withPair(t, 1, func(t *testing.T, p pair) {
		p.Transfer(p.vol, 2)
		if time.Sleep(untilIdle + 30*time.Second); p.Primary(p.vol) != 2 {
			t.Fatal("the primary has moved without a fault")
		}
		p.Net.Cut(1, 2)
		p.Net.Cut(2, 1)
		if time.Sleep(mostWait); p.Primary(p.vol) != 1 {
			t.Error("the winner of the split is not the primary")
		}
	})
}
