package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/nfsgw/nfs3"
	"trinas/replica"
)

func adviseOnMembers(a *admin) {
	site := map[string]*adviceNode{}
	n1, n2, n3 := a.newNode(site, "n1"), a.newNode(site, "n2"), a.newNode(site, "n3")
	p := n1.problem("no-cluster")
	p.follow("init")
	p.ends()

	n1.Says("volume create vm --replicas 1", "is created")
	p = n1.problem("no-redundancy")
	n2.join(p.follow("token"))
	n3.join(p.follow("token"))
	p.follow("volume replicas", "VOLUME", "vm", "NUMBER", "3")
	n1.awaitOK()
	p.ends()

	a.must(n3.Stop())
	p = n1.problem("node-unreachable")
	n4 := a.newNode(site, "n4")
	n4.join(p.follow("node replace"))
	p.ends()
	n1.awaitOK()

	n3.start()
	p = n3.problem("node-removed")
	wipe, _ := p.command("wipe")
	wipe += " --config " + n3.Proxmox + "/trinas.toml"
	n3.whileStopped(func() error {
		_, confirm, _ := strings.Cut(n3.Says(wipe, "error: "), "to proceed, add ")
		n3.Says(wipe+" "+confirm, "Deleted")
		return nil
	})
	n3.join(p.follow("token"))
	p.ends()
	n1.awaitOK()
}

// adviceImage is the content of the guest's disk in these scenarios.
var adviceImage = bytes.Repeat([]byte("trinas, "), 1<<13)

// objectWith returns the object in a node's data directory that begins with these bytes.
func (n *adviceNode) objectWith(content []byte) string {
	objects, _ := filepath.Glob(n.Config.DataDir + "/volumes/*/objects/*/*")
	for _, object := range objects {
		if stored, _ := os.ReadFile(object); bytes.HasPrefix(stored, content) {
			return object
		}
	}
	n.T.Fatalf("none of %q has that content", objects)
	return ""
}

func adviseOnDisks(a *admin) {
	site := map[string]*adviceNode{}
	n1, n2, n3 := a.newNode(site, "n1"), a.newNode(site, "n2"), a.newNode(site, "n3")
	n2.join(n1.Says("init", ""))
	n3.join(n1.Says("token", ""))
	n1.Says("volume create vm", "is created")
	image := agenttest.ImagePath(100, 0)
	clitest.WriteFiles(a.t, n1.Agent, map[string]clitest.SparseFile{image: clitest.Dense(adviceImage)})
	n1.awaitOK()
	adviseOnLostLog(a.t, n1, n2, n3)
	adviseOnDamagedLog(a.t, n1, n3)

	a.t.Log("a lost data disk")
	n3.whileStopped(func() error { return errors.Join(os.RemoveAll(n3.Config.DataDir), os.Mkdir(n3.Config.DataDir, 0o700)) })
	p := n1.problem("node-diskless")
	p.follow("node rebuild")
	p.ends()
	n1.awaitOK()

	checkpoints, _ := filepath.Glob(n3.Config.DataDir + "/volumes/*/checkpoint")
	damage := func() error { return flipByte(checkpoints[0], 50) }
	n3.whileStopped(damage)
	p = n1.problem("replica-failed")
	a.must(damage()) // which repairs it
	p.follow("volume retry")
	p.ends()
	n1.awaitOK()
	n3.whileStopped(damage)
	p = n1.problem("replica-failed")
	n1.awaitHealth("only that problem", func(l []replica.Problem) bool { return len(l) == 1 })
	p.follow("volume rebuild")
	p.ends()
	n1.awaitOK()

	a.must(flipByte(filepath.Join(n2.Config.DataDir, "node.json"), 100))
	n1.Says("verify vm", "error: exit status 2")
	p = n1.problem("file-damaged")
	p.follow("verify")
	p.ends()
	n1.Says("image export vm "+image+" -", string(adviceImage))
}

// adviseOnLostLog takes the log device of n3 away, which is linked in. The rebuild is refused while the
// replica on n2 is damaged, and while there is no device. A guest on n3 keeps its image throughout.
func adviseOnLostLog(t *testing.T, n1, n2, n3 *adviceNode) {
	must, image := n1.admin.must, agenttest.ImagePath(100, 0)
	log, device := filepath.Join(n3.Config.DataDir, replica.LogDir), filepath.Join(t.TempDir(), "device")
	n1.Says("volume primary vm n1", "")
	n1.Says("verify vm", "All replicas are the same") // so all have applied the writes
	must(flipByte(n2.objectWith(adviceImage), 5000))
	n1.Says("verify vm", "error: exit status 2")
	damaged := n1.problem("replica-damaged")

	n3.whileStopped(func() error { return errors.Join(os.Rename(log, log+".old"), os.Mkdir(log, 0o700)) })
	rebuild, on := n1.problem("node-diskless").command("node rebuild")
	on.Says(rebuild, "error: rebuild node n3: the rebuild would delete this node's copy of volume vm")
	n3.objectWith(adviceImage)
	must(unix.Rename(log+".old", log))
	n1.awaitHealth("the return of the log", func(l []replica.Problem) bool { return len(l) == 1 && l[0].Check == damaged.Check })
	damaged.follow("verify")
	damaged.ends()

	n3.whileStopped(func() error { return errors.Join(os.RemoveAll(log), os.Symlink(device, log)) })
	p := n1.problem("node-diskless")
	if all := p.Text + p.Next; !strings.Contains(p.Text, "mount the log device at "+log) || strings.Contains(all, "trinas node replace") || strings.Contains(all, "wipe") {
		t.Errorf("the advice is not consistent: %+v", p.Problem)
	}
	guest := n3.Mount(t, "vm")
	disk := guest.CreateFile(t, agenttest.ImagePath(101, 0), 0)
	n3.Says("image activate vm "+agenttest.ImagePath(101, 0), "")
	rebuild, on = p.command("node rebuild")
	on.Says(rebuild, "error: data_dir "+n3.Config.DataDir+": "+log+" is a symbolic link to "+device+", which does not exist")
	must(os.Mkdir(device, 0o700))
	on.Says(rebuild, "uses its new disk")
	p.ends()
	n1.awaitOK()
	if _, _, err := n3.Mount(t, "vm").Write(t.Context(), disk, 0, []byte("still active"), nfs3.FileSync); err != nil {
		t.Errorf("the guest cannot write after the rebuild: %v", err)
	}
	if segments, _ := os.ReadDir(device); len(segments) == 0 {
		t.Error("the new log is not on the log device")
	}
	n1.Says("verify vm", "All replicas are the same")
	n3.Says("image export vm "+image+" -", string(adviceImage))
}

// adviseOnDamagedLog cuts the log of n3 short. The advice must be the rebuild, which stops no guest.
func adviseOnDamagedLog(t *testing.T, n1, n3 *adviceNode) {
	log, elsewhere := filepath.Join(n3.Config.DataDir, replica.LogDir), t.TempDir()
	n3.whileStopped(func() error { return os.Truncate(filepath.Join(log, "0000000001.wal"), 100) })
	p := n1.problem("node-diskless")
	if !strings.Contains(p.Text, "move all files in "+log+" elsewhere") || strings.Contains(p.Text+p.Next, "trinas node replace") {
		t.Fatalf("the advice is not the rebuild: %+v", p.Problem)
	}
	files, err := os.ReadDir(log)
	for _, file := range files {
		err = errors.Join(err, os.Rename(filepath.Join(log, file.Name()), filepath.Join(elsewhere, file.Name())))
	}
	n1.admin.must(err)
	p.follow("node rebuild")
	p.ends()
	n1.awaitOK()
	n3.Says("image export vm "+agenttest.ImagePath(100, 0)+" -", string(adviceImage))
}

func adviseOnSpace(a *admin) {
	n := a.newNode(map[string]*adviceNode{}, "n1")
	n.Says("init", "")
	n.Says("volume create vm", "is created")
	image := agenttest.ImagePath(100, 0)
	clitest.WriteFiles(a.t, n.Agent, map[string]clitest.SparseFile{image: clitest.Dense(adviceImage)})
	n.Says("image snapshot vm monday "+image, "")
	adviseOnBadBlocks(n, image)

	guest, mib := n.Mount(a.t, "vm"), bytes.Repeat([]byte{1}, 1<<20)
	file, written := guest.CreateFile(a.t, "filler", 0), uint64(0)
	write := func() error {
		_, _, err := guest.Write(a.t.Context(), file, written, mib, nfs3.FileSync)
		if err == nil {
			written += uint64(len(mib))
		}
		return err
	}
	n.Says("volume set vm --quota 16MiB", "")
	for range 14 {
		a.must(write())
	}
	p := n.problem("volume-near-quota")
	p.follow("df")
	p.follow("volume set", "SIZE", "20MiB")
	p.ends()

	for i, check := range []string{"volume-full", "writes-refused"} {
		for write() == nil {
		}
		p = n.problem(check)
		p.follow("volume set", "SIZE", fmt.Sprintf("%dMiB", 24+4*i))
		a.must(write())
		p.ends()
	}
}

// adviseOnBadBlocks damages an image that has the snapshot "monday", in a volume with one replica.
func adviseOnBadBlocks(n *adviceNode, image string) {
	t, first := n.T, adviceImage[:4096]
	overwrite := func(block []byte) {
		guest := n.Mount(t, "vm")
		file, err := guest.Mnt(t.Context(), "/vm/"+filepath.Dir(image))
		n.admin.must(err)
		file, _, err = guest.Lookup(t.Context(), file, filepath.Base(image))
		n.admin.must(err)
		_, _, err = guest.Write(t.Context(), file, 0, block, nfs3.FileSync)
		n.admin.must(err)
	}
	damage := func(holds []byte) *advised {
		n.Says("verify vm", "All replicas are the same")
		n.admin.must(flipByte(n.objectWith(holds), 0))
		n.Says("verify vm", "error: exit status 2")
		return n.problem("bad-blocks")
	}
	newer := bytes.Repeat([]byte{2}, len(first))
	overwrite(newer)
	p := damage(newer)
	p.follow("image clone", "NEW", "earlier.raw")
	n.Says("image export vm earlier.raw -", string(adviceImage))
	overwrite(newer)
	p.ends()

	n.Says("image delete-snapshot vm monday "+image, "")
	p = damage(newer)
	saved := filepath.Join(t.TempDir(), "saved.raw")
	export, _ := p.command("image export", "FILE", saved)
	n.Says(export, "error: exit status 2") // which says that the export has left something out
	if got, err := os.ReadFile(saved); err != nil || !bytes.HasSuffix(got, adviceImage[len(first):]) {
		t.Errorf("the export has %d bytes, and lacks the rest of the image (%v)", len(got), err)
	}
	overwrite(first)
	p.ends()
}

// adviseOnSpareNode takes the replica off a node that has lost its disk, and off one that is down.
func adviseOnSpareNode(a *admin) {
	site := map[string]*adviceNode{}
	n1, n2, n3, n4 := a.newNode(site, "n1"), a.newNode(site, "n2"), a.newNode(site, "n3"), a.newNode(site, "n4")
	n2.join(n1.Says("init", ""))
	n3.join(n1.Says("token", ""))
	n1.Says("volume create vm", "is created")
	image := agenttest.ImagePath(100, 0)
	clitest.WriteFiles(a.t, n1.Agent, map[string]clitest.SparseFile{image: clitest.Dense(adviceImage)})
	n4.join(n1.Says("token", ""))
	n1.awaitOK()
	n1.Says("volume rebalance --apply", "No move would")
	evacuate := func(check string) *advised {
		n1.awaitHealth("a spare node", func(l []replica.Problem) bool {
			return len(l) == 1 && l[0].Check == check && strings.Contains(l[0].Next, "rebalance")
		})
		p := n1.problem(check)
		if out := p.follow("volume rebalance"); !strings.Contains(out, "These moves are complete") {
			a.t.Fatal(out)
		}
		p.follow("volume rebalance") // which has nothing left to do
		return p
	}

	n3.whileStopped(func() error { return errors.Join(os.RemoveAll(n3.Config.DataDir), os.Mkdir(n3.Config.DataDir, 0o700)) })
	p := evacuate("node-diskless")
	p.follow("node rebuild")
	p.ends()
	n1.awaitOK()

	a.must(n4.Stop())
	p = evacuate("node-unreachable")
	n1.Says("volume rebalance --from n2 --apply", "error: some replicas stay on n2")
	n4.start()
	p.ends()
	n1.awaitOK()
	n1.Says("verify vm", "All replicas are the same")
	n3.Says("image export vm "+image+" -", string(adviceImage))
}
