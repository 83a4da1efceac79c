package nfsgw

import (
	"fmt"
	"testing"

	nfs "github.com/willscott/go-nfs"

	"trinas/nfsgw/nfs3"
	"trinas/nfsgw/rpc"
	"trinas/replica/volume"
)

// squashedRoot returns a client whose root is squashed, and a directory that everybody may write.
func squashedRoot(t *testing.T, g *gateway) (status func(nfs.NFSProcedure, nfs3.Args) nfs.NFSStatus, dir []byte) {
	t.Helper()
	dir, err := g.MkDir(t.Context(), g.root, "public", 0o777)
	if err != nil {
		t.Fatal(err)
	}
	g.backend.allow(allowRule("192.0.2.0/24", false, volume.SquashRoot))
	client := g.remoteClient(t, "192.0.2.7", rpc.Cred{Flavor: rpc.AuthSys})
	return func(proc nfs.NFSProcedure, args nfs3.Args) nfs.NFSStatus {
		var res statusOnly
		if err := client.Call(t.Context(), proc, args, &res); err != nil {
			t.Fatal(err)
		}
		return nfs.NFSStatus(res)
	}, dir
}

func TestReservedNames(t *testing.T) {
	g := startGateway(t, Options{})
	status, dir := squashedRoot(t, g)
	g.create(t, dir, ".trinas-guests") // root may
	own, reserved, taken := nfs3.NameArgs{FH: dir, Name: "own"}, nfs3.NameArgs{FH: dir, Name: ".trinas-mirror"}, nfs3.NameArgs{FH: dir, Name: ".trinas-guests"}
	if got := status(nfs.NFSProcedureCreate, &nfs3.CreateArgs{NameArgs: own}); got != nfs.NFSStatusOk {
		t.Fatalf("create an ordinary file: %v", got)
	}
	file, _, err := g.Lookup(t.Context(), dir, own.Name)
	if err != nil {
		t.Fatal(err)
	}
	for what, got := range map[string]nfs.NFSStatus{
		"mkdir":       status(nfs.NFSProcedureMkDir, &nfs3.MkDirArgs{NameArgs: reserved}),
		"create":      status(nfs.NFSProcedureCreate, &nfs3.CreateArgs{NameArgs: reserved}),
		"symlink":     status(nfs.NFSProcedureSymlink, &nfs3.SymlinkArgs{NameArgs: reserved, Target: "own"}),
		"link":        status(nfs.NFSProcedureLink, &nfs3.LinkArgs{FH: file, To: reserved}),
		"rename to":   status(nfs.NFSProcedureRename, &nfs3.RenameArgs{From: own, To: reserved}),
		"rename from": status(nfs.NFSProcedureRename, &nfs3.RenameArgs{From: taken, To: own}),
		"remove":      status(nfs.NFSProcedureRemove, &taken),
	} {
		if got != nfs.NFSStatusPerm {
			t.Errorf("%s: status %d", what, got)
		}
	}
}

func TestProtectedHardLinks(t *testing.T) {
	g := startGateway(t, Options{})
	status, dir := squashedRoot(t, g)
	for mode, want := range map[uint32]nfs.NFSStatus{
		0o600: nfs.NFSStatusPerm, 0o644: nfs.NFSStatusPerm, 0o622: nfs.NFSStatusPerm, 0o4666: nfs.NFSStatusPerm, 0o2676: nfs.NFSStatusPerm,
		0o666: nfs.NFSStatusOk, 0o2666: nfs.NFSStatusOk,
	} {
		name := fmt.Sprintf("%o", mode)
		file, err := g.Create(t.Context(), dir, name, mode)
		if err != nil {
			t.Fatal(err)
		}
		if got := status(nfs.NFSProcedureLink, &nfs3.LinkArgs{FH: file, To: nfs3.NameArgs{FH: dir, Name: name + " again"}}); got != want {
			t.Errorf("link to root's file with mode %s: status %d, want %d", name, got, want)
		}
	}
	status(nfs.NFSProcedureCreate, &nfs3.CreateArgs{FH: dir, Name: "own"})
	file, _, err := g.Lookup(t.Context(), dir, "own")
	if got := status(nfs.NFSProcedureLink, &nfs3.LinkArgs{FH: file, To: nfs3.NameArgs{FH: dir, Name: "own again"}}); err != nil || got != nfs.NFSStatusOk {
		t.Errorf("link to its own file: status %d, %v", got, err)
	}
}
