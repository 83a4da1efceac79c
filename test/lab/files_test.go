package lab

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/replica"
)

// Goal: imports, exports and benchmarks survive a change of the primary, and leave nothing behind
// when the command or its agent is killed, or when the volume is full. Method: real processes, and
// agents with a small file system each.
func TestFiles_Failures(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 4*time.Minute, Options{Config: "[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\n"})
	u.mountTmpfs("size=640m")
	u.formWithVolume()
	content := make([]byte, 16<<20)
	rand.Read(content)
	u.importThroughFailover(content)
	u.fillDisks(content) // before an aborted import leaves space to reclaim
	u.killCommands(content)
	u.killAgentOfCommands(content)
	u.fillVolume(content)
}

// running is a command that was started against a node's agent.
type running struct {
	*exec.Cmd
	in   io.WriteCloser
	out  io.ReadCloser
	said bytes.Buffer
}

func (u *play) begin(n *Node, args ...string) *running {
	r := &running{Cmd: exec.CommandContext(u.ctx, n.binary, append(args, "--socket", n.Socket())...)}
	var err error
	r.Stderr = &r.said
	r.in, err = r.StdinPipe()
	u.must(err)
	r.out, err = r.StdoutPipe()
	u.must(err)
	u.must(r.Start())
	return r
}

// fails waits for a command, whose last line must contain words.
func (u *play) fails(r *running, words string) {
	u.t.Helper()
	go io.Copy(io.Discard, r.out)
	err := r.Wait()
	lines := strings.Split(strings.TrimSpace(r.said.String()), "\n")
	if err == nil || !strings.Contains(lines[len(lines)-1], words) {
		u.t.Errorf("%q: %v: %s\nwant %q", r.Args[1:], err, &r.said, words)
	}
}

// awaitTempFiles waits until volume v has so many temporary files, each with some data.
func (u *play) awaitTempFiles(n *Node, count int) {
	u.t.Helper()
	u.must(n.Await(u.ctx, "the temporary files", func(ctx context.Context) (bool, error) {
		var entries []image.Entry
		out, err := n.CLI(ctx, "ls", "v", ".trinas-tmp", "--json")
		if err == nil {
			err = json.Unmarshal(out, &entries)
		}
		ready := err == nil && len(entries) == count
		for _, e := range entries {
			ready = ready && e.UsedBytes > 0
		}
		return ready, err
	}))
}

func (u *play) exports(n *Node, path string, want []byte) {
	u.t.Helper()
	got, err := n.CLI(u.ctx, "image", "export", "v", path, "-")
	if err != nil || !bytes.Equal(got, want) {
		u.t.Errorf("%s exports %d other bytes for %s: %v", n.Name, len(got), path, err)
	}
}

func (u *play) importThroughFailover(content []byte) {
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	r := u.begin(n2, "image", "import", "v", "a.raw", "-")
	_, err := r.in.Write(content[:8<<20])
	u.must(err)
	u.must(n1.Crash(u.ctx))
	_, err = r.in.Write(content[8<<20:])
	u.must(err)
	u.must(r.in.Close())
	if err := r.Wait(); err != nil {
		u.t.Fatalf("import: %v: %s", err, &r.said)
	}
	u.must(n2.Crash(u.ctx)) // what was reported as imported must not depend on this node
	u.must(n1.Start(u.ctx))
	u.must(n3.AwaitUpToDate(u.ctx, "v", n1.Name))
	u.exports(n3, "a.raw", content)
	u.must(n2.Start(u.ctx))
	u.allUpToDate()
}

// beginAll starts an import, an export and a benchmark, none of which can finish.
func (u *play) beginAll(n *Node, content []byte) []*running {
	u.awaitTempFiles(n, 0)
	all := []*running{
		u.begin(n, "image", "import", "v", "never/b.raw", "-"),
		u.begin(n, "image", "export", "v", "a.raw", "-"),
		u.begin(n, "bench", "v", "--size", "4M", "--duration", "10m"),
	}
	_, err := all[0].in.Write(content[:2<<20])
	u.must(err)
	u.awaitTempFiles(n, len(all))
	return all
}

func (u *play) killCommands(content []byte) {
	n := u.lab.Nodes[2]
	for _, r := range u.beginAll(n, content) {
		u.must(r.Process.Kill())
		_ = r.Wait() // killed: an error
	}
	u.awaitTempFiles(n, 0)
	u.says(n, 1, "no such file", "ls", "v", "never")
}

func (u *play) killAgentOfCommands(content []byte) {
	n := u.lab.Nodes[2]
	for _, end := range []func(context.Context) error{n.Shutdown, n.Crash} {
		all := u.beginAll(n, content)
		u.must(end(u.ctx))
		for _, r := range all {
			u.fails(r, "agent")
		}
		u.must(n.Start(u.ctx))
		u.awaitTempFiles(n, 0)
		u.says(n, 1, "no such file", "ls", "v", "never")
		u.allUpToDate()
	}
	u.hasLogged(n, "leftover-removed")
}

// awaitExportsMerged waits until the clones of earlier exports have left no layer behind. That takes up to
// five seconds. Until then an overwrite needs a new block, which a full volume refuses.
func (u *play) awaitExportsMerged() {
	for _, n := range u.lab.Nodes { // the primary is among them, and has the newest figures
		u.awaitTempFiles(n, 0)
		u.must(n.Await(u.ctx, "the end of all merges", func(ctx context.Context) (bool, error) {
			v, err := n.Volume(ctx, "v")
			return mergesAreDone(v), err
		}))
	}
}

// mergesAreDone needs the primary's report, which alone sets Verify.
func mergesAreDone(v replica.VolumeStatus) bool { return v.Verify != nil && v.Merges == nil }

// fillDisks has other files take the volume's space for a while.
func (u *play) fillDisks(content []byte) {
	n := u.lab.Nodes[0]
	awaitFull := func(full bool) {
		u.must(n.Await(u.ctx, fmt.Sprint("a volume with Full=", full), func(ctx context.Context) (bool, error) {
			v, err := n.Volume(ctx, "v")
			return v.FreeKnown() && v.Full == full, err
		}))
	}
	u.awaitExportsMerged()
	for _, n := range u.lab.Nodes {
		var fs unix.Statfs_t
		u.must(unix.Statfs(n.DataDir(), &fs))
		u.must(os.WriteFile(filepath.Join(n.DataDir(), "filler"), make([]byte, int64(fs.Bavail)*fs.Bsize-64<<20), 0o600))
	}
	awaitFull(true)
	u.expectFull(content)
	for _, n := range u.lab.Nodes {
		u.must(os.Remove(filepath.Join(n.DataDir(), "filler")))
	}
	awaitFull(false)
}

// fillVolume fills the volume with an import, and then keeps it at its quota.
func (u *play) fillVolume(content []byte) {
	n := u.lab.Nodes[0]
	u.awaitExportsMerged()
	r := u.begin(n, "image", "import", "v", "endless.raw", "-")
	for err := error(nil); err == nil; {
		_, err = r.in.Write(content)
	}
	u.fails(r, "the volume is full")
	u.awaitTempFiles(n, 0)
	u.says(n, 1, "no such file", "ls", "v", "endless.raw")

	// The import's space returns in the background. A quota keeps the volume full regardless.
	u.says(n, 0, "may use up to 16 MiB", "volume", "set", "v", "--quota", "16M", "--force")
	u.must(n.Await(u.ctx, "a volume at its quota", func(ctx context.Context) (bool, error) {
		v, err := n.Volume(ctx, "v")
		return v.Full && v.QuotaBytes > 0 && v.UsedBytes == uint64(len(content)), err
	}))
	u.expectFull(content)
	u.says(n, 0, "Removed", "image", "rm", "v", "a.raw")
}

// expectFull checks the commands on a volume that has no space for a temporary clone.
func (u *play) expectFull(content []byte) {
	n := u.lab.Nodes[0]
	local := filepath.Join(u.t.TempDir(), "local")
	u.must(os.WriteFile(local, content, 0o600))
	u.says(n, 1, "the file occupies 16 MiB", "image", "import", "v", "c.raw", local)
	u.says(n, 1, "more than half", "bench", "v")
	u.exports(n, "a.raw", content)

	guest := n.File("v", "a.raw", false)
	defer guest.Close()
	overwrite := overwritingSink(func() error { return guest.Write(u.ctx, []byte("changed"), 0) })
	_, err := n.control.Export(u.ctx, "v", control.ExportRequest{Path: "a.raw"}, overwrite)
	if err == nil || !strings.Contains(err.Error(), "changed during the export") {
		u.t.Errorf("export of a changing image from a full volume: %v", err)
	}
	u.must(guest.Write(u.ctx, content[:len("changed")], 0))
}

// overwritingSink changes the image when its export has begun.
type overwritingSink func() error

func (s overwritingSink) Begin(control.Exported) error { return s() }
func (overwritingSink) Put(uint64, []byte) error       { return nil }
