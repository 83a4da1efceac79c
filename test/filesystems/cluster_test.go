package filesystems

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/replica/disk"
	"trinas/test/lab"
	"trinas/test/lab/guest"
	"trinas/test/need"
)

const (
	mib        = 1 << 20
	volumeName = "v"
	// config keeps the log small beside the small disks, and lets an emulated or busy machine be slow.
	config = "[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\nstuck_after = \"2m\"\n[checkpoint]\ninterval = \"5s\"\n"
)

// cluster is real agents whose data directories are on the file system under test.
type cluster struct {
	*lab.Lab
	t       *testing.T
	ctx     context.Context
	first   *lab.Node // all guests run here
	control *control.Client
}

// trinasProgram builds the program, unless TRINAS_BINARY names one.
func trinasProgram(t *testing.T) string {
	t.Helper()
	need.LongRun(t) // runs real agents
	need.Root(t, "for mounts and network namespaces")
	if path := os.Getenv("TRINAS_BINARY"); path != "" {
		return path
	}
	path := filepath.Join(t.TempDir(), "trinas")
	if err := guest.Build(t.Context(), "trinas/agent", path); err != nil {
		t.Fatal(err)
	}
	return path
}

// startCluster has mount put a file system at each node's data directory, and creates a cluster with one volume.
func startCluster(t *testing.T, program string, nodes int, limit time.Duration, mount func(c *cluster, number int, n *lab.Node)) *cluster {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	t.Cleanup(cancel)
	if err := lab.Need("ip"); err != nil {
		need.Missing(t, err)
	}
	l, err := lab.Open(ctx, lab.Options{Binary: program, Nodes: nodes, Name: filepath.Base(t.Name()) + "-", Config: config})
	if err != nil {
		need.Unavailable(t, "this machine cannot open a lab: %v", err)
	}
	c := &cluster{Lab: l, t: t, ctx: ctx, first: l.Nodes[0], control: control.NewClient(l.Nodes[0].Socket())}
	t.Cleanup(func() { _ = l.Remove() })
	stop := func() {
		c.control.Close()
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(stop) // if a mount fails
	for i, n := range l.Nodes {
		mount(c, i, n)
	}
	t.Cleanup(stop) // before the file systems are unmounted
	c.must(l.Form(ctx))
	c.must(l.CreateVolume(ctx, volumeName))
	return c
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err == nil {
		return
	}
	for _, n := range c.Nodes {
		b, _ := os.ReadFile(n.LogFile())
		c.t.Logf("%s has %d MiB free, and has logged:\n%s", n.Name, c.freeBytes(n)/mib, b[max(0, len(b)-2000):])
	}
	c.t.Fatal(err)
}

// run runs a command line without quotes, and returns what it has printed.
func (c *cluster) run(line string) string {
	c.t.Helper()
	words := strings.Fields(line)
	out, err := exec.Command(words[0], words[1:]...).CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s: %v: %s", line, err, out)
	}
	return string(out)
}

// await waits until holds gives no error.
func (c *cluster) await(what string, holds func() error) {
	c.t.Helper()
	c.must(c.first.Await(c.ctx, what, func(context.Context) (bool, error) {
		err := holds()
		if err != nil {
			time.Sleep(100 * time.Millisecond) // an emulated machine has little time to spare
		}
		return err == nil, err
	}))
}

func (c *cluster) awaitUpToDate() {
	c.t.Helper()
	for _, n := range c.Nodes {
		c.must(c.first.AwaitUpToDate(c.ctx, volumeName, n.Name))
	}
}

// restart ends all agents with a signal, and starts them again.
func (c *cluster) restart(signal syscall.Signal) {
	c.t.Helper()
	for _, n := range c.Nodes {
		n.Kill(signal)
	}
	for _, n := range c.Nodes {
		if err := n.Wait(c.ctx); signal != syscall.SIGKILL {
			c.must(err)
		}
	}
	for _, n := range c.Nodes {
		c.must(n.Launch(c.ctx))
	}
	for _, n := range c.Nodes {
		c.must(n.AwaitStart(c.ctx))
	}
}

func (c *cluster) freeBytes(n *lab.Node) uint64 {
	s, _ := disk.OS(n.DataDir()).Space() // an error shows as 0
	return s.FreeBytes
}

func (c *cluster) usedBytes() int64 {
	c.t.Helper()
	var used uint64
	c.await("the volume's status", func() error {
		v, err := c.first.Volume(c.ctx, volumeName)
		if used = v.UsedBytes; err == nil && v.Primary == "" {
			return errors.New("it has no primary")
		}
		return err
	})
	return int64(used)
}

// objects lists the files that hold a node's replica, with the bytes that they take.
func (c *cluster) objects(n *lab.Node) (paths []string, allocatedBytes int64) {
	c.t.Helper()
	paths, _ = filepath.Glob(filepath.Join(n.DataDir(), "volumes/*/objects/*/*"))
	for _, path := range paths {
		var st syscall.Stat_t
		if err := syscall.Stat(path, &st); !errors.Is(err, fs.ErrNotExist) {
			c.must(err)
		}
		allocatedBytes += st.Blocks * 512
	}
	return paths, allocatedBytes
}

// expectNoFailure expects that no replica has ever left service.
func (c *cluster) expectNoFailure() {
	c.t.Helper()
	for _, n := range c.Nodes {
		b, err := os.ReadFile(n.LogFile())
		c.must(err)
		for line := range bytes.Lines(b) {
			if bytes.Contains(line, []byte("replica-failed")) || bytes.Contains(line, []byte("log-failed")) {
				c.t.Errorf("%s: %s", n.Name, line)
			}
		}
	}
}

// noise gives bytes that do not compress, the same for the same seed.
func noise(seed uint64, length int) []byte {
	b, random := make([]byte, length), rand.NewPCG(seed, 0)
	for i := 0; i < length; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], random.Uint64())
	}
	return b
}
