package nfsgw

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/nfsgw/nfs3"
	"trinas/nfsgw/rpc"
	"trinas/replica/volume"
)

// deadVolume has no primary and has long had none.
const deadVolume volume.ID = 77

// lameBackend is a testBackend beside which deadVolume waits, as replica.Node has operations wait,
// until it is revived.
type lameBackend struct {
	*testBackend
	sent    atomic.Bool   // operations may have been carried out
	revived chan struct{} // closed: they are answered
	waiting atomic.Int32
	asked   atomic.Int32
	done    atomic.Int32
}

func (b *lameBackend) Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
	if vol != deadVolume {
		return b.testBackend.Do(ctx, vol, op, res)
	}
	b.asked.Add(1)
	b.waiting.Add(1)
	defer b.waiting.Add(-1)
	for {
		select {
		case <-b.revived: // before it asks: what it has answered may count as held for a moment more
			b.done.Add(1)
			*res = volume.Result{Count: uint32(len(op.Data))}
			return nil
		default:
		}
		sent := b.sent.Load()
		if !op.OnHold(sent) && !sent {
			return errors.New("the volume has no primary")
		}
		select {
		case <-b.revived:
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// startLame starts a gateway over a lameBackend; the dead volume's root is the second result.
func startLame(t *testing.T) (*gateway, *lameBackend, []byte) {
	t.Helper()
	lame := &lameBackend{revived: make(chan struct{})}
	g := startGateway(t, Options{}, func(b *testBackend) Backend {
		lame.testBackend = b
		return lame
	})
	dead, err := g.Mnt(context.Background(), "/other")
	if err != nil {
		t.Fatal(err)
	}
	return g, lame, dead
}

// send makes n calls at the same time, on g's one connection, and returns where their statuses come.
func (g *gateway) send(t *testing.T, n int, proc nfs.NFSProcedure, args nfs3.Args) chan nfs.NFSStatus {
	t.Helper()
	out := make(chan nfs.NFSStatus, n)
	for range n {
		go func() {
			var res statusOnly
			if g.Call(context.Background(), proc, args, &res) == nil { // else the test is over, and this had no answer
				out <- nfs.NFSStatus(res)
			}
		}()
	}
	return out
}

// live makes calls on the live volume, which must be answered.
func (g *gateway) live(t *testing.T, when string, fh []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	for range 20 {
		if _, _, err := g.Write(ctx, fh, 0, make([]byte, 4096), nfs3.FileSync); err != nil {
			t.Fatalf("%s: WRITE to the live volume: %v", when, err)
		}
		if _, _, err := g.Read(ctx, fh, 0, 4096); err != nil {
			t.Fatalf("%s: READ of the live volume: %v", when, err)
		}
	}
}

// await waits until the dead volume has n requests waiting.
func (b *lameBackend) await(t *testing.T, n int32) {
	t.Helper()
	for end := time.Now().Add(10 * time.Second); b.waiting.Load() != n; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d requests wait, want %d", b.waiting.Load(), n)
		}
	}
}

// settle waits until of so many calls each was asked for, want wait, and the others have ended.
func (b *lameBackend) settle(t *testing.T, calls, want int) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); int(b.waiting.Load()) != want || int(b.asked.Load()) != calls; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("of %d requests %d have come and %d wait, want %d", calls, b.asked.Load(), b.waiting.Load(), want)
		}
	}
}

// Goal: of requests for a dead volume as many are held as there is space for, however large they are; of the others, which have
// ended, those that may be done twice are put off, and changes of names hear nothing, so that Linux sends them again under the
// same xid. The live volume on the same connection is served all the time; those that were held are answered when the volume is
// back.
func TestHold_NeverSent(t *testing.T) {
	for name, tc := range map[string]struct {
		proc  nfs.NFSProcedure
		args  func(dead []byte) nfs3.Args
		calls int
		held  int
	}{
		"small WRITE": {nfs.NFSProcedureWrite, func(dead []byte) nfs3.Args { return &nfs3.WriteArgs{FH: dead, Data: make([]byte, 100)} }, 600, 256},
		"large WRITE": {nfs.NFSProcedureWrite, func(dead []byte) nfs3.Args { return &nfs3.WriteArgs{FH: dead, Data: make([]byte, 1<<20)} }, 200, 47}, // of half of 96 MiB
		"REMOVE":      {nfs.NFSProcedureRemove, func(dead []byte) nfs3.Args { return &nfs3.NameArgs{FH: dead, Name: "f"} }, 600, 256},
	} {
		t.Run(name, func(t *testing.T) {
			g, lame, dead := startLame(t)
			fh := g.create(t, g.root, "f")
			out := g.send(t, tc.calls, tc.proc, tc.args(dead))
			lame.settle(t, tc.calls, tc.held)
			g.live(t, "beside held requests", fh)
			if tc.proc == nfs.NFSProcedureWrite {
				for range tc.calls - tc.held {
					wantStatus(t, "WRITE above what is held", <-out, nfs.NFSStatusJukebox)
				}
			}
			if len(out) != 0 {
				t.Errorf("a request that waits, or must not be done twice, is answered with status %d", <-out)
			}
			close(lame.revived)
			for range tc.held {
				wantStatus(t, "what was held", <-out, nfs.NFSStatusOk)
			}
			wantStatus(t, "GETATTR of the volume that is back", <-g.send(t, 1, nfs.NFSProcedureGetAttr, &nfs3.HandleArgs{FH: dead}), nfs.NFSStatusOk)
		})
	}
}

// Goal: what may have been carried out is never put off; as much of that as a connection can have in flight leaves it free for the
// live volume. Method: 32 WRITEs of 1 MiB, which fill the connection's memory, or 600 small requests: 512 may be on hold, and the
// rest leaves 40 of the 128 that may be in flight.
func TestHold_Sent(t *testing.T) {
	large := &nfs3.WriteArgs{Data: make([]byte, 1<<20)}
	small := &nfs3.WriteArgs{Data: make([]byte, 100)}
	remove := &nfs3.NameArgs{Name: "f"}
	for name, tc := range map[string]struct {
		calls int
		proc  nfs.NFSProcedure
		args  nfs3.Args
		fh    *[]byte
	}{
		"large WRITEs": {32, nfs.NFSProcedureWrite, large, &large.FH},
		"small WRITEs": {600, nfs.NFSProcedureWrite, small, &small.FH},
		"REMOVE":       {600, nfs.NFSProcedureRemove, remove, &remove.FH},
	} {
		t.Run(name, func(t *testing.T) {
			g, lame, dead := startLame(t)
			fh := g.create(t, g.root, "f")
			lame.sent.Store(true)
			*tc.fh = dead
			out := g.send(t, tc.calls, tc.proc, tc.args)
			lame.await(t, int32(tc.calls))
			g.live(t, "beside requests that cannot be put off", fh)
			if len(out) != 0 {
				t.Fatalf("answered with status %d", <-out)
			}
			close(lame.revived)
			for range tc.calls {
				wantStatus(t, "when the volume is back", <-out, nfs.NFSStatusOk)
			}
		})
	}
}

// Goal: 400 copies of one stuck REMOVE, which Linux sends in some hours, are one request: the live volume on the same connection is
// served beside them, and the REMOVE is carried out and answered once.
func TestHold_Copies(t *testing.T) {
	g, lame, dead := startLame(t)
	fh := g.create(t, g.root, "f")
	nc, err := net.Dial("tcp", g.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	stuck := rawCall(500, nfs.NFSProcedureRemove, &nfs3.NameArgs{FH: dead, Name: "f"})
	for range 400 {
		if _, err := nc.Write(stuck); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := nc.Write(rawCall(501, nfs.NFSProcedureGetAttr, &nfs3.HandleArgs{FH: fh})); err != nil {
		t.Fatal(err)
	}
	wantReply(t, nc, 501)
	lame.await(t, 1)
	close(lame.revived)
	wantReply(t, nc, 500)
	if _, err := nc.Write(rawCall(502, nfs.NFSProcedureGetAttr, &nfs3.HandleArgs{FH: fh})); err != nil {
		t.Fatal(err)
	}
	wantReply(t, nc, 502)
	if n := lame.done.Load(); n != 1 {
		t.Errorf("REMOVE was carried out %d times", n)
	}
}

// Goal: QEMU's client, which takes NFS3ERR_JUKEBOX for a failure of the guest's disk, never hears it, however much it asks for: its
// requests wait. Other clients are served meanwhile. Method: 128 may be in flight when the primary is lost, and the rest is not read.
func TestHold_Libnfs(t *testing.T) {
	g, lame, dead := startLame(t)
	fh := g.create(t, g.root, "f")
	guest := &gateway{Client: g.as(t, rpc.Cred{Flavor: rpc.AuthSys, Machine: []byte("libnfs")})}
	const calls = 600
	out := guest.send(t, calls, nfs.NFSProcedureWrite, &nfs3.WriteArgs{FH: dead, Data: make([]byte, 128<<10)})
	for end := time.Now().Add(200 * time.Millisecond); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if len(out) > 0 || lame.waiting.Load() > 128 {
			t.Fatalf("%d requests are answered, and %d under way", len(out), lame.waiting.Load())
		}
	}
	g.live(t, "beside a guest that waits", fh)
	close(lame.revived)
	for range calls {
		wantStatus(t, "when the volume is back", <-out, nfs.NFSStatusOk)
	}
}

// Goal: a mount of a directory in a volume that has no primary waits, or hears nothing: Linux' kernel then asks again. What it would
// hear instead ends the mount.
func TestHold_Mount(t *testing.T) {
	g, lame, dead := startLame(t)
	out := g.send(t, 600, nfs.NFSProcedureGetAttr, &nfs3.HandleArgs{FH: dead}) // as many as there is space for
	lame.settle(t, 600, 256)
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	if _, err := g.Mnt(ctx, "/other/sub"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("MNT while too much waits: %v", err)
	}
	mounted := make(chan error, 1)
	fresh := g.as(t, rpc.Cred{Flavor: rpc.AuthSys}) // as the kernel, which mounts over a connection of its own
	go func() {
		_, err := fresh.Mnt(context.Background(), "/other/sub")
		mounted <- err
	}()
	lame.await(t, 257)
	close(lame.revived)
	if err := <-mounted; err == nil || !strings.Contains(err.Error(), "status 20") { // NOTDIR: what lame answers is none
		t.Errorf("MNT that waited: %v", err)
	}
	for range 600 {
		<-out
	}
}
