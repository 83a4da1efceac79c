package lab

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/test/need"
)

const firstImage, movedImage = "images/100/vm-100-disk-0.raw", "images/100/vm-100-disk-1.raw"

// Goal: a running guest reads what it has written or gets an error, and all nodes have what it has flushed.
// Method: real agents and QEMU. Each step begins with writes that are only in the write cache.
func TestWriteCache(t *testing.T) {
	t.Parallel()
	u := newCachePlay(t, Options{Config: MetricsConfig})
	u.restartAs(u.lab.Nodes[0], programAt(t, release070))
	u.allUpToDate()
	g := u.startCachedGuest(u.lab.Nodes[0], firstImage, make([]byte, imageChunks))
	g.node.binary = currentProgram(t)
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"upgrade", g.leaveCachedWrites}, {"killed agent", g.leaveCachedWrites}, {"orderly restart", g.restartAgent}, {"failover", g.failOver},
		{"live migration", g.migrate}, {"disk move", g.moveDisk}, {"resize", g.resize}, {"snapshot", g.snapshot},
		{"full volume", g.fillVolume}, {"fencing", g.fence}, {"removed cache file", g.removeCacheFile},
		{"move off a full volume", g.moveOffFullVolume}, {"downgrade", g.prepareDowngrade},
	} {
		t.Log(step.name)
		step.do()
		g.readAll()
		g.beginFlush()
		g.awaitFlush(false)
		g.expectStored()
	}
}

const imageChunks = 20

// newCachePlay returns a cluster whose volume v has the images for a cachedGuest.
func newCachePlay(t *testing.T, opt Options) *play {
	if _, err := exec.LookPath("qemu-system-x86_64"); err != nil {
		need.Missing(t, err)
	}
	u := newPlay(t, 6*time.Minute, opt)
	u.must(u.lab.Form(u.ctx))
	u.must(u.lab.CreateVolume(u.ctx, "v"))
	for name, size := range map[string]int64{firstImage: imageChunks * chunkBytes, movedImage: imageChunks * chunkBytes, "filler": 1 << 30} {
		image, err := u.lab.Nodes[0].OpenImages(u.ctx, "v", name)
		u.must(err)
		u.must(image.Truncate(u.ctx, size))
		image.Close()
	}
	return u
}

// peers returns the other nodes.
func (g *cachedGuest) peers() []*Node {
	return slices.DeleteFunc(slices.Clone(g.lab.Nodes), func(n *Node) bool { return n == g.node })
}

func (g *cachedGuest) signalPeers(sig syscall.Signal) {
	for _, n := range g.peers() {
		n.Kill(sig)
	}
}

// expectStored compares the image as another node exports it.
func (g *cachedGuest) expectStored(flags ...string) {
	g.t.Helper()
	got, err := g.peers()[1].CLI(g.ctx, append([]string{"image", "export", "v", g.image, "-"}, flags...)...)
	g.must(err)
	for chunk, want := range g.chunks {
		if data := got[chunk*chunkBytes:][:chunkBytes]; bytes.Count(data, []byte{want}) != chunkBytes {
			g.t.Fatalf("chunk %d of %s %s begins with %d on another node, want only %d", chunk, g.image, flags, data[0], want)
		}
	}
}

func (g *cachedGuest) awaitDirty() {
	g.t.Helper()
	g.must(g.node.Await(g.ctx, "writes in the cache", func(ctx context.Context) (bool, error) {
		cached, err := g.node.Metric(ctx, "trinas_nbd_write_cache_bytes")
		return cached > 0, err
	}))
}

// writeWithoutPeers freezes the other nodes, of which the first is the primary. It overwrites data, and fills a hole.
func (g *cachedGuest) writeWithoutPeers() {
	g.allUpToDate()
	g.must(g.lab.SetPrimary(g.ctx, "v", g.peers()[0]))
	g.signalPeers(syscall.SIGSTOP)
	g.write(0)
	g.write(g.firstHole())
	g.awaitDirty()
}

// leaveCachedWrites kills the guest's agent, and the primary before it has read the writes. They then stay in the
// cache of a healthy cluster, because QEMU reconnects only for its next request.
func (g *cachedGuest) leaveCachedWrites() {
	g.writeWithoutPeers()
	g.kill(g.node)
	g.kill(g.peers()[0])
	g.signalPeers(syscall.SIGCONT)
	g.startAll(g.node, g.peers()[0])
	g.allUpToDate()
	g.awaitDirty()
}

func (g *cachedGuest) restartAgent() {
	g.writeWithoutPeers()
	g.must(g.node.Shutdown(g.ctx))
	g.signalPeers(syscall.SIGCONT)
	g.startAll(g.node)
	g.awaitDirty()
}

func (g *cachedGuest) failOver() {
	g.writeWithoutPeers()
	g.beginFlush()
	g.kill(g.peers()[0])
	if busy, _ := g.flushState(); !busy {
		g.t.Fatal("a FLUSH has ended without a majority")
	}
	g.signalPeers(syscall.SIGCONT)
	g.awaitFlush(false)
	g.expectStored()
	g.startAll(g.peers()[0])
}

func (g *cachedGuest) migrate() {
	g.leaveCachedWrites()
	uri := "unix:" + filepath.Join(g.lab.Dir, "migration")
	target := g.startCachedGuest(g.peers()[0], g.image, g.chunks, "-incoming", uri)
	g.do("migrate", qmpArgs{"uri": uri})
	target.awaitStatus("query-status", "running")
	g.quit()
	g.says(g.node, 0, "", "image", "deactivate", "v", g.image)
	*g = *target
}

// mirrorTo does what qm disk move does. meanwhile runs before the switch.
func (g *cachedGuest) mirrorTo(image string, blockdev qmpArgs, meanwhile func()) {
	g.do("blockdev-add", blockdev)
	g.do("blockdev-mirror", qmpArgs{
		"job-id": "move", "device": filepath.Base(g.image), "target": filepath.Base(image), "sync": "full", "auto-dismiss": false,
	})
	g.awaitStatus("query-jobs", "ready")
	meanwhile()
	g.do("job-complete", qmpArgs{"id": "move"})
	g.awaitStatus("query-jobs", "concluded")
	g.do("job-dismiss", qmpArgs{"id": "move"})
	g.do("blockdev-del", qmpArgs{"node-name": filepath.Base(g.image)})
	g.image = image
}

func (g *cachedGuest) moveDisk() {
	g.leaveCachedWrites()
	g.mirrorTo(movedImage, g.blockdev(movedImage), func() { g.write(g.firstHole()) })
	g.expectStored()
}

// moveOffFullVolume moves the disk of a paused guest to a local file, and later back. The cache must end with the old
// disk, without a report that the guest has lost writes.
func (g *cachedGuest) moveOffFullVolume() {
	logged := func(event string) int {
		log, err := os.ReadFile(g.node.LogFile())
		g.must(err)
		return bytes.Count(log, []byte(event))
	}
	image, local := g.image, filepath.Join(g.node.Dir, "local.raw")
	lost, dropped := logged("write-cache-lost"), logged("write-cache-dropped")
	g.writeToFullVolume()
	g.must(os.WriteFile(local, make([]byte, len(g.chunks)*chunkBytes), 0o600))
	g.mirrorTo(local, qmpArgs{"driver": "file", "node-name": filepath.Base(local), "filename": local}, func() {})
	g.awaitFlush(false)
	g.readAll()
	g.must(g.node.Await(g.ctx, "the end of the cache", func(ctx context.Context) (bool, error) {
		caches, err := g.node.Metric(ctx, "trinas_nbd_write_caches")
		return err == nil && caches == 0 && logged("write-cache-dropped") > dropped, err
	}))
	g.says(g.node, 0, "", "volume", "set", "v", "--quota", "none")
	if g.mirrorTo(image, g.blockdev(image), func() {}); logged("write-cache-lost") > lost {
		g.t.Error("a successful move has logged a loss")
	}
}

// resize does what the storage plugin does. A full volume keeps the write in the cache while QEMU is connected.
func (g *cachedGuest) resize() {
	g.writeToFullVolume()
	g.says(g.node, 0, "", "volume", "set", "v", "--quota", "none")
	g.chunks = append(g.chunks, 0)
	size := int64(len(g.chunks)) * chunkBytes
	image, err := g.node.OpenImages(g.ctx, "v", g.image)
	g.must(err)
	defer image.Close()
	g.must(image.Truncate(g.ctx, size))
	_, err = g.node.control.Reopen(g.ctx, "v", g.image)
	g.must(err)
	g.awaitDirty()
	g.expectIO("read", 0, "read ")
	g.do("block_resize", qmpArgs{"node-name": filepath.Base(g.image), "size": size})
	g.awaitFlush(false)
	g.write(len(g.chunks) - 1)
}

func (g *cachedGuest) snapshot() {
	g.leaveCachedWrites()
	g.beginFlush()
	g.awaitFlush(false)
	g.says(g.peers()[1], 0, "", "image", "snapshot", "v", "flushed", g.image)
	g.expectStored("--snapshot", "flushed")
}

// writeToFullVolume returns once the FLUSH of a cached write has paused the machine.
func (g *cachedGuest) writeToFullVolume() {
	filler, err := g.node.OpenDisk(g.ctx, "v", "filler")
	g.must(err)
	defer filler.Close()
	for off := int64(0); !errors.Is(err, syscall.ENOSPC); off += 1 << 20 {
		if g.must(err); off == 8<<20 {
			g.says(g.node, 0, "", "volume", "set", "v", "--quota", "4M", "--force")
		}
		err = filler.Write(bytes.Repeat([]byte{1}, 1<<20), off)
	}
	g.write(g.firstHole())
	g.beginFlush()
	g.awaitStatus("query-status", "io-error")
}

// fillVolume also expects that the guest cannot migrate away from its cached write.
func (g *cachedGuest) fillVolume() {
	g.writeToFullVolume()
	g.readAll()
	g.do("migrate", qmpArgs{"uri": "exec:cat >/dev/null"})
	g.awaitStatus("query-migrate", "failed")
	g.awaitDirty()
	g.says(g.node, 0, "", "volume", "set", "v", "--quota", "none")
	g.awaitFlush(false)
	g.expectStored()
}

// awaitFenceBy activates the image on another node, until that has fenced the guest's unreachable one.
func (g *cachedGuest) awaitFenceBy(other *Node) {
	g.must(other.Await(g.ctx, "an activation that fences", func(ctx context.Context) (bool, error) {
		g.must(other.Activate(ctx, "v", g.image))
		images, err := other.control.Images(ctx, "v", "")
		return slices.ContainsFunc(images, func(i control.Image) bool { return slices.Contains(i.Barred, g.node.Name) }), err
	}))
}

// fence lets another node write the image, and activates it on the old node before QEMU has reconnected.
func (g *cachedGuest) fence() {
	stored, other := slices.Clone(g.chunks), g.peers()[0]
	g.leaveCachedWrites()
	g.must(g.lab.Cut(g.ctx, g.node))
	g.says(g.node, 1, "cut off", "image", "activate", "v", firstImage)
	g.awaitFenceBy(other)
	disk, err := other.OpenDisk(g.ctx, "v", g.image)
	g.must(err)
	stored[0] = g.writes + 1
	g.must(disk.Write(bytes.Repeat(stored[:1], chunkBytes), 0))
	disk.Close()
	g.must(g.lab.Heal(g.ctx, g.node))
	g.must(g.node.Await(g.ctx, "an activation", func(ctx context.Context) (bool, error) {
		err := g.node.Activate(ctx, "v", g.image)
		return err == nil, err
	}))
	g.expectLost(stored)
}

func (g *cachedGuest) removeCacheFile() {
	stored := slices.Clone(g.chunks)
	g.leaveCachedWrites()
	g.kill(g.node)
	files, err := filepath.Glob(g.node.Socket() + ".disks.cache-*")
	g.must(err)
	for _, file := range files {
		g.must(os.Remove(file))
	}
	g.startAll(g.node)
	g.expectLost(stored)
}

// prepareDowngrade follows the advice of the refusal: the node is ready once the guest has left it.
func (g *cachedGuest) prepareDowngrade() {
	n := g.node
	g.says(n, 2, "--delete trinas-write-cache", prepareDowngrade(n, "0.7.0")...)
	g.migrate()
	g.says(n, 0, "This node is ready for release 0.7.0", prepareDowngrade(n, "0.7.0")...)
}

// expectLost expects only errors, also after a restart of the agent. It then starts the guest again, which must find
// the stored chunks.
func (g *cachedGuest) expectLost(stored []byte) {
	g.t.Helper()
	g.expectIO("read", 0, "read failed")
	g.kill(g.node)
	g.startAll(g.node)
	g.expectIO("read", 0, "read failed")
	g.expectIO("write", 0, "write failed")
	g.beginFlush()
	g.awaitFlush(true)
	g.quit()
	*g = *g.startCachedGuest(g.node, g.image, stored)
}
