package sim

import (
	"bytes"
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// nearReads is how many reads a node has answered as a secondary, from its own disk.
func (c *Cluster) nearReads(node uint64) (reads uint64) {
	if n := c.Node(node); n != nil {
		for _, v := range n.Stats().Volumes {
			reads += v.NearReads
		}
	}
	return reads
}

// Goal: a guest's reads are answered by its node's own disk while the guest writes elsewhere in its image, and those of others by the
// primary; not during a live migration, and afterwards on the new node. The old one reads what the new one writes.
func TestCluster_NearReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 120, 3)
		vol := c.Volume("v")
		f := c.create(vol, "disk")
		c.gather()
		primary := c.Primary(vol)
		source, target := primary%3+1, (primary+1)%3+1
		number := byte(0)
		// use writes to one extent and reads another one through a node, and gives which part of the reads that has answered by itself.
		use := func(node uint64) float64 {
			t.Helper()
			before := c.nearReads(node)
			const rounds = 400
			for i := range rounds {
				if i%100 == 0 {
					number++
					if res, err := c.Do(node, vol, writeOp(f, 4096, bytes.Repeat([]byte{number}, 8192)), time.Second); err != nil || res.Err != volume.OK {
						t.Fatalf("write through node %d: %v, errno %d", node, err, res.Err)
					}
				}
				if i%4 == 0 {
					if res, err := c.Do(node, vol, writeOp(f, 5<<20, make([]byte, 4096)), time.Second); err != nil || res.Err != volume.OK {
						t.Fatalf("write through node %d: %v, errno %d", node, err, res.Err)
					}
				}
				for _, from := range []uint64{node, node%3 + 1} {
					res, err := c.Do(from, vol, readOp(f, 4096, 4096), time.Second)
					if err != nil || res.Err != volume.OK || !bytes.Equal(res.Data, bytes.Repeat([]byte{number}, 4096)) {
						t.Fatalf("read through node %d: %v, errno %d, %x of %x", from, err, res.Err, res.Data[:1], number)
					}
				}
				time.Sleep(5 * time.Millisecond)
			}
			return float64(c.nearReads(node)-before) / rounds
		}
		time.Sleep(10 * time.Second)
		if part := use(source); part != 0 {
			t.Errorf("%.2f of the reads of an image that everybody may write are answered by a secondary", part)
		}
		if err := c.activate(source, "disk", time.Second); err != nil {
			t.Fatal(err)
		}
		if part := use(source); part < 0.8 {
			t.Errorf("%.2f of a guest's reads are answered by its own node", part)
		}
		if err := c.activate(target, "disk", time.Second); err != nil {
			t.Fatal(err)
		}
		if part := use(source) + use(target); part != 0 {
			t.Errorf("%.2f of the reads are answered by secondaries while two may write", part)
		}
		if err := c.Node(source).Deactivate(context.Background(), "v", "disk"); err != nil {
			t.Fatal(err)
		}
		if part := use(target); part < 0.8 {
			t.Errorf("%.2f of a guest's reads are answered by its own node, to which it came", part)
		}
	})
}

// Goal: a node that is cut off, and whose image is activated elsewhere, reads nothing that is older than what was written there: neither
// with the primary that let it read by itself nor with another one, to which that one hands over at the same time. Method: the node
// reads all the while; what nobody answers counts for nothing.
func TestCluster_NearReadsEnd(t *testing.T) {
	t.Parallel()
	for name, handOver := range map[string]bool{"the same primary": false, "another primary": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 121, 3)
				vol := c.Volume("v")
				f := c.create(vol, "disk")
				c.gather()
				primary := c.Primary(vol)
				guest, other := primary%3+1, (primary+1)%3+1
				old, fresh := bytes.Repeat([]byte{1}, 8192), bytes.Repeat([]byte{2}, 8192)
				if err := c.activate(guest, "disk", time.Second); err != nil {
					t.Fatal(err)
				}
				if res, err := c.Do(guest, vol, writeOp(f, 0, old), time.Second); err != nil || res.Err != volume.OK {
					t.Fatal(err, res.Err)
				}
				time.Sleep(10 * time.Second)
				var written atomic.Bool
				var reading sync.WaitGroup
				stop := make(chan struct{})
				for range 4 {
					reading.Go(func() {
						for {
							select {
							case <-stop:
								return
							case <-time.After(time.Millisecond):
							}
							after := written.Load()
							res, err := c.Do(guest, vol, readOp(f, 0, 4096), 10*time.Millisecond)
							if err == nil && after && res.Data[0] != 2 {
								t.Error("what was written elsewhere is not read")
								return
							}
						}
					})
				}
				time.Sleep(time.Second)
				before := c.nearReads(guest)
				c.Net.Isolate(guest)
				began := time.Now()
				if handOver {
					c.Transfer(vol, other)
				}
				if err := c.activate(other, "disk", time.Second); err != nil {
					t.Fatal(err)
				}
				if res, err := c.Do(other, vol, writeOp(f, 0, fresh), time.Second); err != nil || res.Err != volume.OK {
					t.Fatal(err, res.Err)
				}
				written.Store(true)
				if took := time.Since(began); took > 400*time.Millisecond {
					t.Errorf("the image was active elsewhere after %s", took)
				}
				time.Sleep(time.Second)
				if c.nearReads(guest) == before {
					t.Error("the node that was cut off has read nothing")
				}
				c.Net.Rejoin(guest)
				time.Sleep(time.Second)
				close(stop)
				reading.Wait()
			})
		})
	}
}

// Goal: what a secondary has read is what the primary answers afterwards, also when the primary is the last to apply a write that was under
// way at the time. Method: a read takes longer than the write that comes behind it, and the primary's disk longer still.
func TestCluster_NearReadAheadOfPrimary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 122, 3)
		vol := c.Volume("v")
		f := c.create(vol, "disk")
		c.gather()
		primary := c.Primary(vol)
		guest := primary%3 + 1
		if err := c.activate(guest, "disk", time.Second); err != nil {
			t.Fatal(err)
		}
		read := func(node uint64) byte {
			res, err := c.Do(node, vol, readOp(f, 0, 4096), time.Second)
			if err != nil || res.Err != volume.OK {
				t.Errorf("read through node %d: %v, errno %d", node, err, res.Err)
				return 0
			}
			return res.Data[0]
		}
		write := func(number byte) {
			if res, err := c.Do(guest, vol, writeOp(f, 0, bytes.Repeat([]byte{number}, 8192)), 5*time.Second); err != nil || res.Err != volume.OK {
				t.Errorf("write: %v, errno %d", err, res.Err)
			}
		}
		write(1)
		time.Sleep(10 * time.Second)
		for range 100 {
			read(guest)
			time.Sleep(5 * time.Millisecond)
		}
		if c.nearReads(guest) == 0 {
			t.Fatal("the guest's node reads nothing by itself")
		}
		m := c.nodes[guest-1]
		m.disk.OnOp(func(op, name string, off, n int64) error {
			if op == "read" && strings.HasPrefix(name, "volumes/") {
				time.Sleep(120 * time.Millisecond)
			}
			return m.trouble.hook(op, name, off, n)
		})
		c.nodes[primary-1].trouble.set(func(t *trouble) { t.write = 300 * time.Millisecond })
		var writing sync.WaitGroup
		writing.Go(func() {
			time.Sleep(time.Millisecond)
			write(2)
		})
		if here, there := read(guest), read(primary); here > there {
			t.Errorf("%d was read, and then %d", here, there)
		}
		writing.Wait()
	})
}

// Goal: a node that has just started reads nothing by itself for as long as something may arrive that it sent before. It never does while
// a node that keeps the volume is of a version that does not know grants. Such reads do not attract the volume's primary.
func TestCluster_NearReadsWhen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 123, 3)
		vol := c.Volume("v")
		f := c.create(vol, "disk")
		primary := c.Primary(vol)
		guest, other := primary%3+1, (primary+1)%3+1
		// read reads for a while, and gives whether the guest's node has answered some of that by itself.
		read := func(d time.Duration) bool {
			before := c.nearReads(guest)
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				if res, err := c.Do(guest, vol, readOp(f, 0, 4096), time.Second); err != nil || res.Err != volume.OK {
					t.Fatalf("%v, errno %d", err, res.Err)
				}
			}
			return c.nearReads(guest) > before
		}
		if err := c.activate(guest, "disk", time.Second); err != nil {
			t.Fatal(err)
		}
		if res, err := c.Do(guest, vol, writeOp(f, 0, make([]byte, 8192)), time.Second); err != nil || res.Err != volume.OK {
			t.Fatal(err, res.Err)
		}
		c.Restart(guest)
		c.gather()
		if read(8 * time.Second) {
			t.Error("a node that has just started reads by itself")
		}
		if !read(3 * time.Second) {
			t.Error("it does not later either")
		}
		for _, older := range []bool{true, false} {
			c.Net.SetOlder(other, older)
			c.Restart(other)
			time.Sleep(time.Second)
			c.gather()
			if near := read(2 * time.Second); near == older {
				t.Errorf("node %d is of an older version: %t; the guest's node reads by itself: %t", other, older, near)
			}
		}
		c.Transfer(vol, other)
		read(time.Minute)
		if now := c.Primary(vol); now != other {
			t.Errorf("the primary has moved to node %d, although node %d serves all reads from its own disk", now, guest)
		}
	})
}

// Goal: damaged bytes on the disk of the guest's node are read by nobody, and repaired.
func TestCluster_NearReadRepairs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 124, 3, summed)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.gather()
		guest := c.Primary(vol)%3 + 1
		if err := c.activate(guest, "f", time.Second); err != nil {
			t.Fatal(err)
		}
		c.writeSlots(guest, vol, f, 40, 0)
		time.Sleep(10 * time.Second)
		for range 2 {
			before := c.nearReads(guest)
			c.readSlots(vol, f, 39)
			c.readSlots(vol, f, 39)
			if c.nearReads(guest) == before {
				t.Error("the guest's node reads nothing by itself")
			}
			c.damage(guest, vol, f, 9, "!")
		}
		c.readSlots(vol, f, 1)
		c.readSlots(vol, f, 1)
		if !bytes.Equal(c.stored(guest, vol, f, 0, 65536), pattern(0)) {
			t.Error("the replica is damaged still")
		}
	})
}
