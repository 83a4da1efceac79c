package filesystems

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/test/lab"
	"trinas/test/need"
)

// onZFS is a pool, named as the node, on one partition. Filling it is slow in an emulated machine, so
// there is only one agent.
type onZFS struct {
	partition   string
	recommended bool // the datasets are as the manual says; else there is one with default properties
}

// needZFS gives the partition in TRINAS_ZFS_DISK, whose content the tests destroy.
func needZFS(t *testing.T) string {
	partition := need.Target(t, "zfs-test", "TRINAS_ZFS_DISK")
	return partition
}

// onBothLayouts runs a test with recommended and with default properties.
func onBothLayouts(t *testing.T, test func(*testing.T, *cluster, onZFS)) {
	partition, program := needZFS(t), trinasProgram(t)
	for i, name := range []string{"recommended", "defaults"} {
		t.Run(name, func(t *testing.T) {
			fs := onZFS{partition, i == 0}
			test(t, startCluster(t, program, 1, 20*time.Minute, fs.mount), fs)
		})
	}
}

func (fs onZFS) mount(c *cluster, _ int, n *lab.Node) {
	c.run(fmt.Sprintf("zpool create -f -o ashift=12 -m none %s %s", n.Name, fs.partition))
	c.t.Cleanup(func() { c.run("zpool destroy -f " + n.Name) })
	c.run(fmt.Sprintf("zfs create -o mountpoint=%s %s/trinas", n.DataDir(), n.Name))
	c.run("zfs create -o mountpoint=none " + fs.limit(n) + "/other")
	if fs.recommended {
		c.run("zfs set recordsize=16K quota=800M reservation=800M " + n.Name + "/trinas")
		c.run("zfs create -o recordsize=128K -o reservation=256M " + n.Name + "/trinas/log")
	}
}

// limit returns the dataset whose space runs out: the one with the quota, or the pool.
func (fs onZFS) limit(n *lab.Node) string {
	if fs.recommended {
		return n.Name + "/trinas"
	}
	return n.Name
}

func (onZFS) settle(c *cluster, n *lab.Node) { c.run("zpool sync " + n.Name) }

func (c *cluster) number(line string) uint64 {
	n, err := strconv.ParseUint(strings.TrimSpace(c.run(line)), 10, 64)
	c.must(err)
	return n
}

// squeeze reserves that space for another dataset.
func (fs onZFS) squeeze(c *cluster, n *lab.Node, leaveBytes uint64) {
	c.await("a reservation in pool "+n.Name, func() error { // the agent may be writing
		fs.settle(c, n)
		free := c.number("zfs get -Hpo value available " + fs.limit(n))
		if free <= leaveBytes {
			return nil
		}
		taken := max(c.number("zfs get -Hpo value reservation "+fs.limit(n)+"/other"), c.number("zfs get -Hpo value used "+fs.limit(n)+"/other"))
		return exec.Command("zfs", "set", fmt.Sprint("reservation=", taken+free-leaveBytes), fs.limit(n)+"/other").Run()
	})
}

func (fs onZFS) release(c *cluster, n *lab.Node) {
	c.run("zfs set reservation=none " + fs.limit(n) + "/other")
}

// particular has ZFS snapshots keep what a guest overwrites, until the pools are full.
func (fs onZFS) particular(c *cluster, m *image) {
	for _, n := range c.Nodes {
		fs.squeeze(c, n, reserveBytes/2+48*mib)
	}
	total := 0
	for round, done := 0, 32; done == 32; round++ {
		for _, n := range c.Nodes {
			c.run(fmt.Sprintf("zfs snapshot %s/trinas@%d", n.Name, round))
		}
		done = m.overwrite(32)
		total += done
	}
	c.t.Logf("with ZFS snapshots, overwrites are refused after %d MiB", total)
	m.expect()
	c.restart(syscall.SIGKILL)
	m.expect()
	for _, n := range c.Nodes {
		c.run("zfs destroy " + n.Name + "/trinas@%")
		fs.release(c, n)
	}
	c.await("space for an overwrite", func() error {
		if m.overwrite(1) == 0 {
			return errors.New("there is none")
		}
		return nil
	})
	c.awaitUpToDate()
}

// Goal: a volume behaves on ZFS as on the other file systems (conform), with recommended and with default properties.
func TestZFS_Conformance(t *testing.T) {
	onBothLayouts(t, func(_ *testing.T, c *cluster, fs onZFS) { conform(c, fs) })
}

// Goal: check names the default properties and sync=disabled with commands that work, and its synced writes reach ZFS's intent log.
// health reports sync=disabled.
func TestZFS_Check(t *testing.T) {
	fs, program := onZFS{partition: needZFS(t)}, trinasProgram(t)
	c := startCluster(t, program, 1, 10*time.Minute, fs.mount)
	check := func() string {
		out, _ := c.first.Command(c.ctx, program, "check", "--config", filepath.Join(c.first.Dir, "trinas.toml")).CombinedOutput() // warnings give a status
		return string(out)
	}
	c.run("zfs set sync=disabled n1/trinas")
	c.restart(syscall.SIGTERM) // health looks once a minute
	c.await("health to report sync=disabled", func() error {
		if out, err := c.first.CLI(c.ctx, "health"); !strings.Contains(fmt.Sprint(string(out), err), "sync=disabled") {
			return fmt.Errorf("it says: %s, %v", out, err)
		}
		return nil
	})
	for _, command := range []string{"zfs set sync=standard n1/trinas", "zfs set recordsize=16K n1/trinas"} {
		if out := check(); !strings.Contains(out, command) {
			t.Errorf("check does not say %q:\n%s", command, out)
		}
		c.run(command)
		if out := check(); strings.Contains(out, command) {
			t.Errorf("check still says %q:\n%s", command, out)
		}
	}
	c.restart(syscall.SIGTERM)
	c.usedBytes()
	if out, err := c.first.CLI(c.ctx, "health"); strings.Contains(fmt.Sprint(string(out), err), "sync=disabled") {
		t.Errorf("health says: %s, %v", out, err)
	}
	c.first.Kill(syscall.SIGTERM)
	c.must(c.first.Wait(c.ctx))
	before := c.diskStatistics(fs.partition)
	out := check()
	var rounds uint64
	_, rest, _ := strings.Cut(out, "(median of ")
	if _, err := fmt.Sscanf(rest, "%d", &rounds); err != nil {
		t.Fatalf("check has not measured the disk:\n%s", out)
	}
	flushes := c.diskStatistics(fs.partition).flushes - before.flushes
	if t.Logf("check's %d synced writes flush the disk %d times", rounds, flushes); flushes < rounds {
		t.Error("check measures syncs that do not reach the disk")
	}
}

type diskStatistics struct{ readBytes, writtenBytes, flushes uint64 }

// diskStatistics reads the kernel's counters for a partition's disk (Documentation/block/stat.rst).
func (c *cluster) diskStatistics(partition string) diskStatistics {
	raw, err := os.ReadFile("/sys/class/block/" + filepath.Base(partition) + "/../stat")
	c.must(err)
	field := func(i int) uint64 {
		n, err := strconv.ParseUint(strings.Fields(string(raw))[i], 10, 64)
		c.must(err)
		return n
	}
	return diskStatistics{field(2) * 512, field(6) * 512, field(15)}
}

// Goal: a guest's writes cost the disk what the manual says. Overwrites of whole records read nothing, and a small write does not cost a whole
// record of the log. Method: the disk's counters, with ZFS's cache emptied by an export.
func TestZFS_Amplification(t *testing.T) {
	onBothLayouts(t, func(t *testing.T, c *cluster, fs onZFS) {
		mostPerByte := 40.0 // that is written for random writes of 4 KiB
		if fs.recommended {
			mostPerByte = 20
		}
		const mibs, smallWrites = 48, 512
		m := c.newImage("guest.raw")
		for n := range int64(mibs) {
			m.write(n*mib, mib)
		}
		measure := func(bytes int, do func()) (read, written float64) {
			c.awaitCheckpoint(m)
			c.first.Kill(syscall.SIGTERM)
			c.must(c.first.Wait(c.ctx))
			c.run("zpool export n1")
			c.run("zpool import -d " + fs.partition + " n1")
			c.must(c.first.Start(c.ctx))
			_, err := m.file.Attr(c.ctx)
			c.must(err)
			fs.settle(c, c.first)
			before := c.diskStatistics(fs.partition)
			do()
			fs.settle(c, c.first)
			after := c.diskStatistics(fs.partition)
			return float64(after.readBytes-before.readBytes) / float64(bytes), float64(after.writtenBytes-before.writtenBytes) / float64(bytes)
		}
		read, written := measure(mibs*mib, func() {
			for n := range int64(mibs) {
				m.write(n*mib, mib)
			}
		})
		if t.Logf("cold overwrites of 1 MiB: %.2f bytes read and %.2f written per byte", read, written); read > 0.5 {
			t.Error("the old bytes are read first")
		}
		read, written = measure(smallWrites*4096, func() {
			random := rand.New(rand.NewPCG(1, 1))
			for range smallWrites {
				m.write(random.Int64N(mibs*mib/4096)*4096, 4096)
			}
		})
		if t.Logf("cold random writes of 4 KiB: %.1f bytes read and %.1f written per byte", read, written); written > mostPerByte {
			t.Errorf("more than %.0f bytes are written per byte", mostPerByte)
		}
	})
}

// awaitCheckpoint returns when the first node has replaced its checkpoint twice, so that a start replays none of the writes before.
func (c *cluster) awaitCheckpoint(m *image) {
	paths, _ := filepath.Glob(filepath.Join(c.first.DataDir(), "volumes/*/checkpoint"))
	for range 2 {
		before, err := os.Stat(paths[0])
		c.must(err)
		c.await("a checkpoint", func() error {
			m.write(0, 4096) // an idle volume takes none
			now, err := os.Stat(paths[0])
			if err == nil && now.ModTime().Equal(before.ModTime()) {
				return errors.New("it is the same")
			}
			return err
		})
	}
}
