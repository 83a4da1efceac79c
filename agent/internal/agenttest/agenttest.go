// Package agenttest starts agents and clusters inside a test process.
//
// Only tests may import it. It must never import daemon, because daemon's own tests use it. Callers
// pass a RunFunc instead.
//
// Floor 6.
package agenttest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/nfsgw/nfs3"
)

// RunFunc runs an agent with the given configuration until ctx ends.
type RunFunc func(ctx context.Context, c config.Config) error

// Config returns a configuration that keeps all files in a temporary directory of the test.
func Config(t *testing.T) config.Config {
	t.Helper()
	dir := t.TempDir()
	c := config.Default()
	c.DataDir = filepath.Join(dir, "data")
	if err := os.Mkdir(c.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	c.StateDir = "" // the tests' own where they have one
	c.Control.Socket = filepath.Join(dir, "c.sock")
	c.NBD.Socket = filepath.Join(dir, "nbd.sock")
	c.Node.Name = "n1"
	c.Peer.Listen = FreeAddress(t)
	c.NFS.Listen = config.Addresses{FreeAddress(t)}
	c.NFS.Portmap = config.PortmapOff
	c.NFS.PrivilegedPorts = false
	c.Log.Segment = 16 * config.MiB
	c.Web.Listen, c.Mirror.Listen = "", ""
	c.PVE.Dir = "" // the tests' own where they have one
	if err := c.Validate(); err != nil {
		t.Fatal(err)
	}
	return c
}

// portsTried counts for FreeAddress.
var portsTried atomic.Int32

// FreeAddress returns a loopback address that stays free until an agent listens on it, and while
// that agent restarts. Its port lies below the kernel's ephemeral range.
func FreeAddress(t *testing.T) string {
	t.Helper()
	const first, ports = 20000, 12000
	var err error
	for range ports {
		address := fmt.Sprintf("127.0.0.1:%d", first+(os.Getpid()*1009+int(portsTried.Add(1)))%ports)
		if err = reserve(t, address); err == nil {
			return address
		}
	}
	t.Fatal(err)
	return ""
}

// reserve keeps the tests of all processes off an unused address until the test ends. The lock is an abstract socket.
func reserve(t *testing.T, address string) error {
	lock, err := net.Listen("unix", "@trinas-test-"+address)
	if err != nil {
		return err
	}
	t.Cleanup(func() { lock.Close() })
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	return l.Close()
}

// Start runs an agent until stop is called or the test ends. stop returns the result of run.
func Start(t *testing.T, c config.Config, run RunFunc) (client *control.Client, stop func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, c) }()
	client = control.NewClient(c.Control.Socket)
	stopped := false
	stop = func() error {
		if stopped {
			return nil
		}
		stopped = true
		client.Close()
		cancel()
		return <-ended
	}
	t.Cleanup(func() {
		if err := stop(); err != nil && t.Failed() {
			t.Logf("the agent of node %s has ended with: %v", c.Node.Name, err)
		}
	})
	return client, stop
}

// Agent is one agent of a test cluster.
type Agent struct {
	*control.Client
	Config config.Config
	Stop   func() error
}

// StartCluster starts n agents, named n1, n2 and so on, and joins them into one cluster.
func StartCluster(t *testing.T, n int, run RunFunc) []Agent {
	t.Helper()
	var out []Agent
	for i := range n {
		c := Config(t)
		c.Node = config.Node{Name: fmt.Sprintf("n%d", i+1)}
		if n > 1 {
			MoveToMemory(t, &c)
		}
		a := Agent{Config: c}
		a.Client, a.Stop = Start(t, c, run)
		WaitFor(t, a.Client, "waiting", InState(control.Waiting))
		var err error
		if i == 0 {
			_, err = a.Init(t.Context(), "home", "")
		} else {
			var inv control.Invitation
			if inv, err = out[0].Token(t.Context()); err == nil {
				err = a.Join(t.Context(), "", inv.Address, inv.Token)
			}
		}
		if err != nil {
			t.Fatalf("%s: %v", c.Node.Name, err)
		}
		WaitFor(t, a.Client, "running", InState(control.Running))
		out = append(out, a)
	}
	return out
}

// MoveToMemory puts the data directory on a tmpfs, if the machine has a large one. When other programs
// keep the disk busy, a node rightly rates its log as slow. It then hands its primaries over and refuses
// to activate images, which a test of something else does not expect.
func MoveToMemory(t *testing.T, c *config.Config) {
	t.Helper()
	const memory, needed = "/dev/shm", 4 << 30
	var fs syscall.Statfs_t
	if err := syscall.Statfs(memory, &fs); err != nil || fs.Bavail*uint64(fs.Bsize) < needed {
		return
	}
	dir, err := os.MkdirTemp(memory, "trinas-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	c.DataDir = dir
}

// WaitFor polls the status until wanted accepts it. It fails the test after a minute.
func WaitFor(t *testing.T, client *control.Client, what string, wanted func(control.Status) bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var last control.Status // the answer before the timeout
	var lastErr error
	for ; ; time.Sleep(20 * time.Millisecond) {
		st, err := client.Status(ctx)
		if err == nil && wanted(st) {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("no %s in time: %+v, %v", what, last, errors.Join(lastErr, err))
		}
		last, lastErr = st, err
	}
}

// InState returns a condition for WaitFor that tests the agent's state.
func InState(state string) func(control.Status) bool {
	return func(st control.Status) bool { return st.Agent.State == state }
}

// WrittenFile is a file name that must be escaped both in JSON and on a terminal.
const WrittenFile = "fi\xffle\x1b"

// WriteFile writes text to WrittenFile in the volume "vm", through the NFS server at addr.
func WriteFile(t *testing.T, addr, text string) {
	t.Helper()
	nfs, err := nfs3.Dial(t.Context(), addr, "test", false)
	if err != nil {
		t.Fatal(err)
	}
	defer nfs.Close()
	root, err := nfs.Mnt(t.Context(), "/vm")
	if err != nil {
		t.Fatal(err)
	}
	file, err := nfs.Create(t.Context(), root, WrittenFile, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	for at := 0; at < len(text); at += 1 << 20 {
		if _, _, err := nfs.Write(t.Context(), file, uint64(at), []byte(text[at:min(len(text), at+1<<20)]), nfs3.FileSync); err != nil {
			t.Fatal(err)
		}
	}
}
