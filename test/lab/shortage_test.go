package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	nfs "github.com/willscott/go-nfs"

	"trinas/nfsgw/nfs3"
)

// Goal: a volume that was made on the only node gets its copies when others join. One node's full disk holds up nobody: the node says so, and catches up
// when there is room. Who uses up the inodes hears "no space left", and the volume goes on. Method: real agents, each with a small file system of its own.
func TestShortages(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 4*time.Minute, Options{Config: "[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\n"})
	ctx, l := u.ctx, u.lab
	u.mountTmpfs("size=1g,nr_inodes=20000")
	n1, n3 := l.Nodes[0], l.Nodes[2]

	for _, n := range l.Nodes {
		u.must(n.Start(ctx))
	}
	cli := func(n *Node, args ...string) {
		t.Helper()
		_, err := n.CLI(ctx, args...)
		u.must(err)
	}
	cli(n1, "init", "--name", "lab", "--node", n1.Name)
	cli(n1, "volume", "create", "v")
	for _, n := range l.Nodes[1:] {
		inv, err := n1.Invite(ctx)
		u.must(err)
		cli(n, "join", inv.Address, "--token", inv.Token)
	}
	u.allUpToDate()
	u.writeThroughAll()

	filler := filepath.Join(n3.DataDir(), "filler")
	var fs unix.Statfs_t
	u.must(unix.Statfs(n3.DataDir(), &fs))
	f, err := os.Create(filler)
	u.must(err)
	u.must(unix.Fallocate(int(f.Fd()), 0, 0, int64(fs.Bavail)*fs.Bsize-1<<20))
	u.must(f.Close())
	u.must(n1.Await(ctx, "word of the full disk", func(ctx context.Context) (bool, error) {
		out, err := n1.CLI(ctx, "status")
		return strings.Contains(string(out), "its disk is full") && strings.Contains(string(out), n3.DataDir()), err
	}))
	big := n3.File("v", "big", true) // through the full node itself
	defer big.Close()
	for i := range 512 { // 32 MiB
		u.must(big.Write(ctx, u.content(i), int64(i)<<16))
	}
	u.must(os.Remove(filler))
	u.allUpToDate()
	for _, n := range l.Nodes {
		u.must(l.SetPrimary(ctx, "v", n))
		got, err := big.Read(ctx, 1<<16, 511<<16)
		u.must(err)
		if !bytes.Equal(got, u.content(511)) {
			t.Errorf("%s has something else than what was written while a disk was full", n.Name)
		}
	}

	for _, n := range l.Nodes {
		u.must(unix.Statfs(n.DataDir(), &fs))
		u.must(os.Mkdir(filepath.Join(n.DataDir(), "fillers"), 0o700))
		for i := range fs.Ffree - 2000 {
			u.must(unix.Mknod(filepath.Join(n.DataDir(), "fillers", fmt.Sprint(i)), unix.S_IFREG|0o600, 0))
		}
	}
	client, err := n1.DialNFS(ctx)
	u.must(err)
	defer client.Close()
	root, err := client.Mnt(ctx, "/v")
	u.must(err)
	made := 0
	for ; err == nil && made < 2000; made++ {
		var file []byte
		if file, err = client.Create(ctx, root, fmt.Sprintf("small%d", made), 0o644); err == nil {
			_, _, err = client.Write(ctx, file, 0, []byte("x"), nfs3.FileSync)
		}
	}
	if e := (*nfs3.StatusError)(nil); !errors.As(err, &e) || e.Status != nfs.NFSStatusNoSPC {
		t.Errorf("after %d files: %v, want no space left", made, err)
	}
	again := n1.File("v", "file0", false)
	defer again.Close()
	u.must(again.Write(ctx, u.content(0), 0))
	for _, n := range l.Nodes {
		u.must(os.RemoveAll(filepath.Join(n.DataDir(), "fillers")))
	}
	u.allUpToDate()
	_, err = client.Create(ctx, root, "more", 0o644)
	u.must(err)
}
