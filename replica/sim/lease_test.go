package sim

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// sends sees what a node sends to others.
type sends struct {
	replica.Network
	see func(m transport.Message)
}

func (s sends) Send(to uint64, ms []transport.Message) (dropped bool) {
	for _, m := range ms {
		s.see(m)
	}
	return s.Network.Send(to, ms)
}

// Goal: a primary that hands over while a change of who keeps the volume is in flight, and is cut off then, answers no read with
// what the next one has overwritten. Method: the receiver's log is slow, so that the change is done, and heartbeats are answered,
// between the begin of the hand-over and the election.
func TestCluster_HandOverDuringChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		changing := make(chan struct{}, 1)
		c := New(t, 96, 4, func(o *replica.Options) {
			attach := o.Network
			o.Network = func(self uint64, h transport.Handler, admit replica.JoinHandler) (replica.Network, error) {
				n, err := attach(self, h, admit)
				return sends{n, func(m transport.Message) {
					if es := m.Raft.GetEntries(); len(es) > 0 && es[0].GetType() != raftpb.EntryNormal {
						select {
						case changing <- struct{}{}:
						default:
						}
					}
				}}, err
			}
		})
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		old := c.Primary(vol)
		var to, leaves, comes uint64
		for id := uint64(1); id <= 4; id++ {
			switch {
			case id == old:
			case !c.hasData(id, vol):
				comes = id
			case to == 0:
				to = id
			default:
				leaves = id
			}
		}
		<-changing // those of the beginning
		if err := c.Node(old).MoveVolume(context.Background(), "v", c.Node(leaves).Name(), c.Node(comes).Name()); err != nil {
			t.Fatal(err)
		}
		<-changing
		c.slowDisk(to, 150*time.Millisecond)
		go func() { _ = c.Node(old).Transfer(context.Background(), "v", c.Node(to).Name()) }()
		time.Sleep(250 * time.Millisecond) // the receiver has been told, and its vote is on its way to its log
		c.Net.Isolate(old)
		c.slowDisk(to, 0)
		if res, err := c.Do(to, vol, writeOp(f, 0, []byte("new")), 100*time.Millisecond); err != nil || res.Err != volume.OK {
			t.Fatalf("write through the next primary: %v, errno %d", err, res.Err)
		}
		if res, err := c.Do(old, vol, readOp(f, 0, 3), 50*time.Millisecond); err == nil {
			t.Errorf("the primary that was cut off reads %q, errno %d", res.Data, res.Err)
		}
	})
}
