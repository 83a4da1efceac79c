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

// Goal: a process has no way around its cache, under either name, even if the holders' file is gone.
func TestCache_OneViewPerProcess(t *testing.T) {
	g := newCachedGuest(t)
	for _, name := range []string{"vms/disk", WriteBackPrefix + "vms/disk"} {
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
	g.check(g.open("vms/disk"))
	defer g.hangUp()
	if g.check(g.export.Flush(t.Context())); !bytes.Equal(g.content(g.file), cachedBlock) {
		t.Error("the cached write is lost")
	}
	if g.check(g.export.Write(t.Context(), 0, bytes.Repeat([]byte{8}, 4096), nil, 0)); g.content(g.file)[0] != 8 {
		t.Error("a connection that has asked for no cache has one")
	}
}

// Goal: the writes of a detached disk do not arrive when it is attached again. Others may have used it meanwhile.
func TestCache_Detached(t *testing.T) {
	g := newCachedGuest(t)
	g.hangUp()
	g.server.Forget(7, g.file.File, g.process.Process.Pid)
	g.check(g.open("vms/disk"))
	defer g.hangUp()
	if err := g.export.Flush(t.Context()); err == nil || g.content(g.file)[0] != 0 {
		t.Errorf("FLUSH: %v, and the volume has %d", err, g.content(g.file)[0])
	}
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
