package sim

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/replica/volume"
)

// roamer is an NFS client on another host, whose address for the volume moves between nodes.
type roamer struct {
	*Cluster
	gateways gateways
	vol      volume.ID
	f        volume.Attr
}

func withRoamer(t *testing.T, play func(t *testing.T, r *roamer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &roamer{Cluster: New(t, 90, 3)}
		r.vol = r.Volume("v")
		r.f = r.create(r.vol, "f")
		r.allowEverybody()
		r.gateways.watch(r.Cluster)
		r.Transfer(r.vol, 1)
		play(t, r)
	})
}

func (r *roamer) connect(node uint64) *wire {
	return r.gateways.connect(node, &net.TCPAddr{IP: net.IPv4(198, 51, 100, 7), Port: 700})
}

func (r *roamer) write(w *wire, xid uint32, off uint64, text string) error {
	op := writeOp(r.f, off, []byte(text))
	results, err := w.ask(callOf(r.vol, xid, &op), time.Minute)
	if err == nil {
		if status, _ := resultOf(&op, results); status != nfs.NFSStatusOk {
			r.t.Errorf("write %d: %v", xid, status)
		}
	}
	return err
}

// writeMany makes more changes than the volume remembers replies of a client.
func (r *roamer) writeMany(w *wire, firstXID uint32) {
	for i := range uint32(300) {
		r.must(r.write(w, firstXID+i, 4096, "other"))
	}
}

func (r *roamer) holds(want string) {
	r.t.Helper()
	if res, err := r.Do(2, r.vol, readOp(r.f, 0, 3), time.Minute); err != nil || string(res.Data) != want {
		r.t.Errorf("the file holds %q, want %q: %v", res.Data, want, err)
	}
}

// Goal: a write that waited on a frozen node does not land on a newer one, after its client has moved to another node and its reply has been
// evicted; also if the frozen node was the primary, if XIDs wrap around, and if the primary has restarted since.
func TestMoved_OldWrite(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		frozen  uint64
		xid     uint32
		restart bool
	}{
		"secondary": {3, 1000, false},
		"primary":   {1, 1000, false},
		"wrap":      {3, 1<<32 - 100, false},
		"restart":   {3, 1000, true},
	} {
		t.Run(name, func(t *testing.T) {
			withRoamer(t, func(_ *testing.T, r *roamer) {
				left := r.connect(tt.frozen)
				r.must(r.write(left, tt.xid-1, 0, "one"))
				r.Pause(tt.frozen)
				ended := make(chan error)
				go func() { ended <- r.write(left, tt.xid, 0, "old") }()
				time.Sleep(4 * time.Second)

				moved := r.connect(2)
				r.must(r.write(moved, tt.xid, 0, "old"))
				r.must(r.write(moved, tt.xid+1, 0, "new"))
				r.writeMany(moved, tt.xid+2)
				if tt.restart {
					time.Sleep(2 * time.Minute) // for a checkpoint
					r.restartPrimary(r.vol)
				}
				r.Resume(tt.frozen)
				<-ended
				time.Sleep(5 * time.Second)
				r.holds("new")
			})
		})
	}
}

// Goal: a client that only looks as if it had moved on is served: it has restarted with lower XIDs, and uses another node. That costs it one
// reconnect.
func TestMoved_ClientStillWaits(t *testing.T) {
	t.Parallel()
	withRoamer(t, func(t *testing.T, r *roamer) {
		r.writeMany(r.connect(2), 5000)
		if err := r.write(r.connect(3), 10, 0, "new"); err == nil {
			t.Fatal("the write was carried out without proof that its client waits")
		}
		again := r.connect(3)
		r.must(r.write(again, 10, 0, "new"))
		r.holds("new")
		r.writeMany(again, 11)
	})
}
