package nfsgw

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/nfsgw/nfs3"
	"trinas/nfsgw/rpc"
)

func netipPort(addr string, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr(addr), port)
}

// rawCall is one call as it is sent, for what a client of this module does not do.
func rawCall(xid uint32, proc nfs.NFSProcedure, args nfs3.Args) []byte {
	b := make([]byte, 4)
	for _, v := range []uint32{xid, 0, 2, nfs3.Program, nfs3.Version, uint32(proc), rpc.AuthSys, 20, 0, 0, 0, 0, 0, 0, 0} {
		b = rpc.AppendUint32(b, v)
	}
	b = args.Append(b)
	binary.BigEndian.PutUint32(b, 1<<31|uint32(len(b)-4))
	return b
}

// wantReply reads a reply, which must be to xid, and returns its NFS status.
func wantReply(t *testing.T, nc net.Conn, xid uint32) nfs.NFSStatus {
	t.Helper()
	_ = nc.SetReadDeadline(time.Now().Add(20 * time.Second))
	var mark [4]byte
	if _, err := io.ReadFull(nc, mark[:]); err != nil {
		t.Fatal(err)
	}
	reply := make([]byte, binary.BigEndian.Uint32(mark[:])&^(1<<31))
	if _, err := io.ReadFull(nc, reply); err != nil {
		t.Fatal(err)
	}
	if got := binary.BigEndian.Uint32(reply); got != xid {
		t.Fatalf("a reply to xid %d, want %d", got, xid)
	}
	return nfs.NFSStatus(binary.BigEndian.Uint32(reply[24:]))
}

// TestMount: MNT of volumes and directories in them, and what it refuses.
func TestMount(t *testing.T) {
	g := startGateway(t, Options{})
	ctx := context.Background()
	var made nfs3.CreateRes
	g.call(t, nfs.NFSProcedureMkDir, &nfs3.MkDirArgs{FH: g.root, Name: "sub"}, &made)
	sub := made.FH
	g.call(t, nfs.NFSProcedureMkDir, &nfs3.MkDirArgs{FH: sub, Name: "dir"}, &made)
	g.create(t, sub, "file")
	for path, want := range map[string]nfs.MountStatus{
		"/vol": 0, "/vol/": 0, "//vol//sub": 0, "/vol/sub/dir": 0, "/other": 0,
		"/": nfs.MountStatusErrNoEnt, "": nfs.MountStatusErrNoEnt, "vol": nfs.MountStatusErrNoEnt,
		"/nope": nfs.MountStatusErrNoEnt, "/vol/nope": nfs.MountStatusErrNoEnt,
		"/vol/sub/file": nfs.MountStatusErrNotDir, "/vol/sub/file/x": nfs.MountStatusErrNotDir,
		"/vol/sub/..": nfs.MountStatusErrInval, "/other/x": nfs.MountStatusErrNoEnt,
	} {
		var res nfs3.MntRes
		if err := g.CallMount(ctx, nfs.MountProcMount, &nfs3.PathArgs{Path: path}, &res); err != nil {
			t.Fatal(err)
		}
		if res.Status != want {
			t.Errorf("MNT %q: status %d, want %d", path, res.Status, want)
		}
		if want == 0 && (len(res.FH) != nfs3.HandleBytes || len(res.Flavors) != 1 || res.Flavors[0] != rpc.AuthSys) {
			t.Errorf("MNT %q: %+v", path, res)
		}
	}
	if fh, err := g.Mnt(ctx, "/vol/sub/dir"); err != nil || string(fh) != string(made.FH) {
		t.Errorf("MNT of a directory: %x, %v", fh, err)
	}
}

// TestMount_Table: EXPORT lists the volumes, DUMP who mounted, until UMNT and UMNTALL; the table
// is bounded.
func TestMount_Table(t *testing.T) {
	g := startGateway(t, Options{})
	ctx := context.Background()
	var exports nfs3.ExportRes
	if err := g.CallMount(ctx, nfs.MountProcExport, nil, &exports); err != nil || len(exports.Exports) != 2 || exports.Exports[1].Path != "/vol" {
		t.Errorf("EXPORT: %+v, %v", exports, err)
	}
	dump := func() string {
		var res nfs3.DumpRes
		if err := g.CallMount(ctx, nfs.MountProcDump, nil, &res); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(res.Mounts)
	}
	if _, err := g.Mnt(ctx, "/other"); err != nil {
		t.Fatal(err)
	}
	if got := dump(); got != "[{127.0.0.1 /vol} {127.0.0.1 /other}]" {
		t.Error(got)
	}
	if err := g.CallMount(ctx, nfs.MountProcUmnt, &nfs3.PathArgs{Path: "/vol"}, nil); err != nil {
		t.Error(err)
	}
	if got := dump(); got != "[{127.0.0.1 /other}]" {
		t.Error(got)
	}
	if err := g.CallMount(ctx, nfs.MountProcUmntAll, nil, nil); err != nil || dump() != "[]" {
		t.Error(err, dump())
	}
	var table mountTable
	for i := range 3 * maxMounts {
		table.add(nfs3.Mount{Host: "h", Path: fmt.Sprint(i)})
	}
	if rows := table.list(); len(rows) != maxMounts || rows[0].Path != fmt.Sprint(2*maxMounts) {
		t.Errorf("%d rows", len(rows))
	}
}
