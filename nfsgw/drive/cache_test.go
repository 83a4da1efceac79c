package drive

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"trinas/nfsgw/nbd"
	"trinas/replica/volume"
)

// cachedGuest is a process whose cache holds one write, which the volume does not answer yet.
type cachedGuest struct {
	*node
	file    volume.Attr
	server  *Server
	process *exec.Cmd
	client  *client
	export  nbd.Export
	answers atomic.Bool
	log     bytes.Buffer
}

var cachedBlock = bytes.Repeat([]byte{7}, 4096)

func newCachedGuest(t *testing.T) *cachedGuest {
	g := &cachedGuest{node: &node{shared: newShared(t), number: 1}, process: exec.Command("sleep", "infinity")}
	g.file = g.image("disk", 4096)
	g.activate(g.file)
	g.before = func(ctx context.Context, op *volume.Op) error {
		if op.Kind == volume.Write && !g.answers.Load() {
			<-ctx.Done()
		}
		return ctx.Err()
	}
	g.server = New(g.node, Options{HoldersFile: filepath.Join(t.TempDir(), "holders"), Log: slog.New(slog.NewTextHandler(&g.log, nil))})
	g.check(g.process.Start())
	t.Cleanup(g.kill)
	g.check(g.open(WriteBackPrefix + "vms/disk"))
	g.check(g.export.Write(t.Context(), 0, cachedBlock, nil, 0))
	return g
}

func (g *cachedGuest) check(err error) {
	if g.t.Helper(); err != nil {
		g.t.Fatal(err)
	}
}

func (g *cachedGuest) open(name string) error {
	c := connect(g.t, g.server)
	c.peer, _ = running(g.process.Process.Pid)
	export, _, err := c.Open(g.t.Context(), name)
	if err == nil {
		g.client, g.export = c, export
	}
	return err
}

func (g *cachedGuest) hangUp() {
	g.client.far.Close()
	g.check(g.export.Close())
	g.answers.Store(true)
}

func (g *cachedGuest) restartAgent() {
	g.check(g.server.Shutdown(g.t.Context()))
	g.server = New(g.node, g.server.opt)
}

func (g *cachedGuest) kill() {
	_ = g.process.Process.Kill()
	_ = g.process.Wait()
}

// Goal: a cache ends with its process, also while the agent is down. Its writes never arrive later, and the log says so.
func TestCache_EndsWithProcess(t *testing.T) {
	for _, restart := range []bool{false, true} {
		g := newCachedGuest(t)
		if g.hangUp(); len(g.server.Holders(7, g.file.File)) != 1 {
			t.Error("a process with cached writes is no holder, so its image could be deactivated")
		}
		if g.kill(); restart {
			g.restartAgent()
		}
		stats := g.server.Stats()
		files, _ := filepath.Glob(g.server.opt.HoldersFile + ".cache*")
		if stats.WriteCaches != 0 || stats.WriteCacheBytes != 0 || len(files) > 0 || g.content(g.file)[0] != 0 ||
			!strings.Contains(g.log.String(), "event=write-cache-dropped") {
			t.Errorf("restart %t: %d caches with %d bytes, files %v, log %q", restart, stats.WriteCaches, stats.WriteCacheBytes, files, &g.log)
		}
	}
}

// Goal: a process has no way around its cache, and finds it again even if the holders' file is gone.
func TestCache_OneViewPerProcess(t *testing.T) {
	g := newCachedGuest(t)
	for _, name := range []string{"vms/disk", WriteBackPrefix + "vms/disk", CachedName("vms/disk")} {
		if err := g.open(name); err == nil || !strings.Contains(err.Error(), "only one connection") {
			t.Errorf("a second connection to %s: %v", name, err)
		}
	}
	if _, _, err := connect(t, g.server).Open(t.Context(), WriteBackPrefix+"vms/disk"); err == nil {
		t.Error("a process that is not known got a disk, and may have a cache")
	}
	g.hangUp()
	g.check(os.Remove(g.server.opt.HoldersFile))
	g.restartAgent()
	g.check(g.open(WriteBackPrefix + "vms/disk"))
	defer g.hangUp()
	if g.check(g.export.Flush(t.Context())); !bytes.Equal(g.content(g.file), cachedBlock) {
		t.Error("the cached write is lost")
	}
}

// Goal: a new block device never gets the cached writes of an earlier one, and they are logged as dropped. If the earlier
// device still exists, it gets errors instead of older bytes.
func TestCache_NextDevice(t *testing.T) {
	for _, name := range []string{"vms/disk", CachedName("vms/disk")} {
		g := newCachedGuest(t)
		g.hangUp()
		g.check(g.open(name))
		g.check(g.export.Flush(t.Context()))
		g.hangUp()
		g.restartAgent()
		if log := g.log.String(); g.content(g.file)[0] != 0 || !strings.Contains(log, "write-cache-dropped") || strings.Contains(log, "write-cache-lost") {
			t.Errorf("%s: the volume has %d, and the log %q", name, g.content(g.file)[0], log)
		}
		g.check(g.open(WriteBackPrefix + "vms/disk"))
		err := g.export.Read(t.Context(), 0, make([]byte, 4096))
		if g.hangUp(); err == nil || !strings.Contains(g.log.String(), "write-cache-lost") {
			t.Errorf("%s: the earlier device reads with the error %v, and the log has %q", name, err, &g.log)
		}
	}
}

// Goal: a client that closes its disk without a FLUSH loses nothing, and leaves no cache.
func TestCache_LastFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &node{shared: newShared(t), number: 1}
		file := n.image("disk", 4096)
		n.activate(file)
		s := New(n, Options{HoldersFile: filepath.Join(t.TempDir(), "holders")})
		c := connect(t, s)
		c.peer = peerOf(c.far)
		c.serveCommands(t, CachedName("vms/disk"), nbdWrite)
		if !bytes.Equal(n.content(file), cachedBlock) || s.Stats().WriteCaches != 0 || s.HasHolders() {
			t.Errorf("the volume has %d, with %d caches and the holders %v", n.content(file)[0], s.Stats().WriteCaches, s.Holders(7, file.File))
		}
	})
}

// Goal: an activation of an image that is already active here keeps the cache, and an orderly stop empties it.
func TestCache_OrderlyStop(t *testing.T) {
	g := newCachedGuest(t)
	g.check(g.server.BeforeActivation(t.Context(), "vms/disk"))
	g.hangUp()
	g.check(g.open(WriteBackPrefix + "vms/disk"))
	g.check(g.export.Write(t.Context(), 0, bytes.Repeat([]byte{8}, 4096), nil, 0))
	g.server.closing = true
	if g.check(g.export.Close()); g.content(g.file)[0] != 8 {
		t.Error("the write is not in the volume")
	}
}
