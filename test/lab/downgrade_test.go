package lab

import (
	"context"
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"trinas/agent/drill"
)

// rareCheckpoints leaves everything in the log, unless the preparation takes a checkpoint.
const rareCheckpoints = "[checkpoint]\ninterval = \"1h\"\n[load]\ninterval = \"1s\"\n"

func prepareDowngrade(n *Node, release string) []string {
	return []string{"node", "prepare-downgrade", release, "--config", n.configFile()}
}

// restartAs kills the agent, so that its stop tidies nothing up, and starts another program in its place.
func (u *play) restartAs(n *Node, binary string) {
	u.t.Helper()
	n.Kill(syscall.SIGKILL)
	_ = n.Wait(u.ctx) // killed: an error
	n.binary = binary
	u.must(n.Start(u.ctx))
}

// Goal: every node of a cluster goes back to the previous release under load, after the one command. It
// refuses a configuration and a release that would fail. Method: real agents.
func TestDowngrade_Rolling(t *testing.T) {
	t.Parallel()
	old := programAt(t, release040)
	u := newPlay(t, 3*time.Minute, Options{Binary: currentProgram(t), Config: rareCheckpoints})
	ctx, l := u.ctx, u.lab
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.writeThroughAll()
	loaded, end := context.WithCancel(ctx)
	defer end()
	load, ended := NewWriter(l.Nodes[1].File("v", "load", true), 256, 4096), make(chan error, 1)
	go func() { ended <- load.Run(loaded) }()

	first := l.Nodes[0]
	u.says(first, 0, "", "volume", "set", "v", "--quota", "1G")
	u.says(first, 2, "which release 0.2.0 does not know: that cannot be undone", prepareDowngrade(first, "0.2.0")...)
	first.config = "portmap = \"OFF\"\n" + rareCheckpoints
	u.must(first.configure())
	u.says(first, 2, `release 0.4.0 does not accept nfs.portmap = "OFF": write "off"`, prepareDowngrade(first, "0.4.0")...)
	first.config = rareCheckpoints
	u.must(first.configure())

	for _, n := range l.Nodes {
		u.must(l.SetPrimary(ctx, "v", n))
		u.says(n, 0, "This node is ready for release 0.4.0", prepareDowngrade(n, "0.4.0")...)
		u.restartAs(n, old)
		u.allUpToDate()
		u.writeThroughAll()
		u.awaitWrites(load, 100)
		if n == first { // a report copes with a real agent of that release
			u.says(l.Nodes[1], 0, "too old", "report", t.TempDir())
		}
	}
	u.says(first, 0, "All replicas are the same", "verify", "v")
	end()
	u.must(<-ended)
	f := first.File("v", "load", false)
	defer f.Close()
	if found, err := load.Check(ctx, f); err != nil || found != (drill.Losses{}) {
		t.Errorf("of %d writes during the downgrade %+v: %v", load.Acknowledged(), found, err)
	}
	u.readThroughAll()
}

// Goal: nodes go back to release 0.5.0 one by one, after their checksums have changed to XXH3. That release
// then finds no damage, and resyncs work in both directions between the kinds of checksum. It refuses a
// replica that was not prepared. Release 0.6.0 needs no conversion. Method: real agents.
func TestDowngrade_Checksums(t *testing.T) {
	t.Parallel()
	old, previous, current := programAt(t, release050), programAt(t, release060), currentProgram(t)
	u := newPlay(t, 4*time.Minute, Options{Binary: current, Config: SmallLogConfig})
	ctx, l := u.ctx, u.lab
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	for _, n := range l.Nodes {
		u.must(n.Await(ctx, "XXH3 checksums", func(context.Context) (bool, error) { return u.checkpointFormat(n) > 4, nil }))
	}
	u.writeThroughAll()
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	u.writeImage(n1, "image", 16)

	u.says(n3, 0, "This node is ready for release 0.6.0", prepareDowngrade(n3, "0.6.0")...)
	if format := u.checkpointFormat(n3); format <= 4 {
		t.Errorf("the checksums were converted for release 0.6.0: the checkpoint has format %d", format)
	}
	u.restartAs(n3, previous)
	u.allUpToDate()
	u.says(n1, 0, "All replicas are the same", "verify", "v")
	u.restartAs(n3, current)
	u.allUpToDate()

	u.must(n3.Shutdown(ctx))
	if out, err := exec.CommandContext(ctx, old, "rescue", "copy", n3.DataDir(), "v", t.TempDir()).CombinedOutput(); err == nil {
		t.Errorf("release 0.5.0 reads a replica with XXH3 checksums: %s", out)
	}
	u.must(n3.Start(ctx))
	u.allUpToDate()
	u.says(n3, 0, "This node is ready for release 0.5.0", prepareDowngrade(n3, "0.5.0")...)
	u.restartAs(n3, old)
	u.allUpToDate()
	for _, c := range []struct{ source, target *Node }{{n1, n3}, {n3, n2}} {
		u.must(l.SetPrimary(ctx, "v", c.source))
		u.must(c.target.Shutdown(ctx))
		for range SmallLogOverflowBytes >> 20 / 8 {
			u.writeImage(c.source, "other", 8)
		}
		u.must(c.target.Start(ctx))
		u.allUpToDate()
		u.requireResync(c.target)
		u.says(c.source, 0, "All replicas are the same", "verify", "v")
	}
	for _, n := range []*Node{n1, n2} {
		u.says(n, 0, "This node is ready for release 0.5.0", prepareDowngrade(n, "0.5.0")...)
		u.restartAs(n, old)
		u.allUpToDate()
	}
	u.says(n1, 0, "All replicas are the same", "verify", "v")
	u.readThroughAll()
}

// checkpointFormat returns the format of a node's checkpoint of its only volume, or 0.
func (u *play) checkpointFormat(n *Node) uint32 {
	paths, _ := filepath.Glob(filepath.Join(n.DataDir(), "volumes/*/checkpoint"))
	for _, path := range paths {
		if b, err := os.ReadFile(path); err == nil && len(b) >= 12 {
			return binary.LittleEndian.Uint32(b[8:])
		}
	}
	return 0
}

// Goal: a node whose log has marks for bad blocks, which release 0.4.0 cannot replay, serves with that
// release after the preparation. Method: real agents, from the stored cluster of TestStoredMarks.
func TestDowngrade_MarksInLog(t *testing.T) {
	t.Parallel()
	old := programAt(t, release040)
	u := newPlay(t, 3*time.Minute, Options{Binary: currentProgram(t), Nodes: 4,
		Config: rareCheckpoints + "[verify]\ninterval = \"0s\"\n[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\n"})
	if out, err := exec.Command("tar", "-xzf", storedMarks, "-C", u.lab.Dir).CombinedOutput(); err != nil {
		t.Fatalf("unpack: %v: %s", err, out)
	}
	far := u.lab.Nodes[3]
	u.must(far.Start(u.ctx))
	u.must(far.AwaitUpToDate(u.ctx, "v", far.Name))
	u.says(far, 0, "Warning: volume v has bad blocks", prepareDowngrade(far, "0.4.0")...)
	u.restartAs(far, old)
	u.must(far.AwaitUpToDate(u.ctx, "v", far.Name))
	u.says(far, 0, "", "ls", "v")
}

// Goal: doing what the command says leads to a node that release 0.2.0 serves from, although it had a newer
// checkpoint. Method: real agents.
func TestDowngrade_NewerCheckpoint(t *testing.T) {
	t.Parallel()
	old := programAt(t, release020)
	u := newPlay(t, 3*time.Minute, Options{Binary: currentProgram(t), Config: "[checkpoint]\nincremental_above = \"1\"\n"})
	n := u.lab.Nodes[0]
	reconfigure := func(config string) {
		n.config = config
		u.must(n.configure())
	}
	u.must(u.lab.Form(u.ctx))
	u.says(n, 0, "", "volume", "create", "v", "--no-trash")
	u.allUpToDate()
	u.writeThroughAll()
	u.says(n, 2, `volume v: release 0.2.0 does not know incremental checkpoints: set incremental_above = "0"`, prepareDowngrade(n, "0.2.0")...)

	reconfigure("[checkpoint]\nincremental_above = \"0\"\n")
	u.restartAs(n, n.binary)
	u.must(n.AwaitUpToDate(u.ctx, "v", n.Name))
	u.says(n, 2, "does not know checkpoint.incremental_above: remove the line", prepareDowngrade(n, "0.2.0")...)
	reconfigure("")
	u.says(n, 0, "This node is ready for release 0.2.0", prepareDowngrade(n, "0.2.0")...)

	u.restartAs(n, old)
	u.must(n.AwaitUpToDate(u.ctx, "v", n.Name))
	u.readThroughAll()
}
