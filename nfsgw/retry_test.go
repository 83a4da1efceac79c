package nfsgw

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/nfsgw/nfs3"
	"trinas/nfsgw/rpc"
	"trinas/replica/volume"
)

// This file tests when a client is to repeat a request, and what the repetition does.

// TestServer_Unavailable: a backend that gives a request back gives "try again", never an error that a guest would see; and no
// answer at all where the request may have been carried out. One that is stuck is let go when its client leaves.
func TestServer_Unavailable(t *testing.T) {
	g := startGateway(t, Options{})
	ctx := context.Background()
	fh := g.create(t, g.root, "f")
	g.backend.mu.Lock()
	g.backend.busy = errors.New("too many requests wait for a primary")
	g.backend.mu.Unlock()
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	if _, _, err := g.Write(short, fh, 0, []byte("x"), nfs3.Unstable); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("WRITE: %v", err)
	}
	if _, _, err := g.Read(ctx, fh, 0, 100); !isStatus(err, nfs.NFSStatusJukebox) {
		t.Errorf("READ: %v", err)
	}
	if _, _, err := g.as(t, rpc.Cred{Flavor: rpc.AuthSys, Machine: []byte("libnfs")}).Read(short, fh, 0, 100); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("READ by a client that takes \"try again\" for a failure: %v", err)
	}
	stalled := make(chan struct{})
	g.backend.mu.Lock()
	g.backend.busy, g.backend.stalled = nil, stalled
	g.backend.mu.Unlock()
	if _, err := g.Mnt(ctx, "/vol"); err != nil {
		t.Errorf("MNT without a primary: %v", err)
	}
	late := make(chan error, 1)
	go func() {
		_, err := g.GetAttr(ctx, fh)
		late <- err
	}()
	if err := g.Null(ctx); err != nil {
		t.Error(err)
	}
	close(stalled)
	if err := <-late; err != nil {
		t.Errorf("a request that waited for a primary: %v", err)
	}
}

// fullBackend has no space for writes.
type fullBackend struct{ *testBackend }

func (b fullBackend) Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
	if op.Kind == volume.Write {
		*res = volume.Result{Err: volume.ENOSPC}
		return nil
	}
	return b.testBackend.Do(ctx, vol, op, res)
}

// Goal: on a full volume, only the kernel is told to repeat a write, and only one that is to wait.
func TestServer_WaitsForSpace(t *testing.T) {
	for waits, want := range map[bool]nfs.NFSStatus{true: nfs.NFSStatusJukebox, false: nfs.NFSStatusNoSPC} {
		g := startGateway(t, Options{WaitsForSpace: func(context.Context, volume.ID, volume.FileID, uint32) bool { return waits }},
			func(b *testBackend) Backend { return fullBackend{b} })
		fh := g.create(t, g.root, "f")
		if _, _, err := g.Write(t.Context(), fh, 0, []byte("x"), nfs3.Unstable); !isStatus(err, want) {
			t.Errorf("the kernel gets %v, want %v", err, want)
		}
		qemu := g.as(t, rpc.Cred{Flavor: rpc.AuthSys, Machine: []byte("libnfs")})
		if _, _, err := qemu.Write(t.Context(), fh, 0, []byte("x"), nfs3.Unstable); !isStatus(err, nfs.NFSStatusNoSPC) {
			t.Errorf("QEMU gets %v", err)
		}
	}
}

// TestRequestID: a copy has the same name on another connection from the same port, and from another host also through another
// node; another request has another.
func TestRequestID(t *testing.T) {
	name := func(node uint16, addr string, port uint16, xid, sum uint32) volume.RequestID {
		return requestID(node, &rpc.Call{XID: xid, Sum: sum, Remote: netipPort(addr, 9), Port: port})
	}
	const other = "10.0.0.1"
	base := name(3, other, 700, 1, 7)
	if base != name(3, other, 700, 1, 7) || base != name(2, other, 700, 1, 7) {
		t.Error("two names for one request")
	}
	for _, id := range []volume.RequestID{name(3, other, 701, 1, 7), name(3, other, 700, 2, 7), name(3, other, 700, 1, 8), name(3, "10.0.0.2", 700, 1, 7)} {
		if id == base {
			t.Error("two requests with one name")
		}
	}
	local := name(3, "127.0.0.1", 700, 1, 7)
	if local == name(2, "127.0.0.1", 700, 1, 7) {
		t.Error("clients of two nodes with one name")
	}
	// A copy may reach an agent of another release: the names must not change.
	if base.Client != 0x1367da10fb947c86 || local.Client != 0xba05aabc6d7098c6 {
		t.Errorf("%#x %#x", base.Client, local.Client)
	}
}

// TestServer_Retransmission: the same REMOVE again gets the first answer, not NOENT.
func TestServer_Retransmission(t *testing.T) {
	g := startGateway(t, Options{})
	g.create(t, g.root, "f")
	nc, err := net.Dial("tcp", g.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	for range 2 {
		if _, err := nc.Write(rawCall(500, nfs.NFSProcedureRemove, &nfs3.NameArgs{FH: g.root, Name: "f"})); err != nil {
			t.Fatal(err)
		}
		wantStatus(t, "REMOVE", wantReply(t, nc, 500), nfs.NFSStatusOk)
	}
}
