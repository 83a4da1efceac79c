package filesystems

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"trinas/test/lab"
)

// fileSystem is what the conformance test has to do differently on each.
type fileSystem interface {
	// mount puts an empty one with 500 MiB or more at the node's data directory, and perhaps another at log/.
	mount(c *cluster, number int, n *lab.Node)
	// settle returns when the sizes of files show all that was written and freed.
	settle(c *cluster, n *lab.Node)
	// squeeze has something else take all free space but leaveBytes, and release ends all of that.
	squeeze(c *cluster, n *lab.Node, leaveBytes uint64)
	release(c *cluster, n *lab.Node)
	// particular tests what only this one has, on a volume with free space and with an image of at least 32 MiB.
	particular(c *cluster, m *image)
}

// reserveBytes is the free space below which a node is full.
const reserveBytes = 256 * mib

// conformance is one run of the test.
type conformance struct {
	*cluster
	fs         fileSystem
	guest, big *image
}

// conform takes a volume through its life. Every step depends on those before it. No replica may ever fail.
func conform(c *cluster, fs fileSystem) {
	r := &conformance{cluster: c, fs: fs, guest: c.newImage("guest.raw"), big: c.newImage("big.raw")}
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"fill", r.fill},
		{"overwrite", r.overwrite},
		{"snapshot and merge", r.snapshotAndMerge},
		{"particulars", func() { fs.particular(c, r.guest) }},
		{"discard", r.discard},
		{"run full", r.runFull},
		{"recover", r.recover},
		{"lose the last byte", r.loseLastByte},
		{"restart", r.restartAndRead},
	} {
		began := time.Now()
		step.do()
		c.t.Logf("%s: %s", step.name, time.Since(began).Round(100*time.Millisecond))
	}
	c.expectNoFailure()
}

// awaitTaken waits until every node's objects take about what the volume uses, and not more than that and slackBytes.
func (r *conformance) awaitTaken(usedBytes, slackBytes int64) {
	r.t.Helper()
	r.await("the volume's size", func() error {
		if used := r.usedBytes(); used != usedBytes {
			return fmt.Errorf("it uses %d bytes, not %d", used, usedBytes)
		}
		return nil
	})
	for _, n := range r.Nodes {
		var taken int64
		r.await("the size of the objects of "+n.Name, func() error {
			r.fs.settle(r.cluster, n)
			if _, taken = r.objects(n); taken < usedBytes || taken > usedBytes+slackBytes {
				return fmt.Errorf("they take %d KiB for %d KiB used", taken>>10, usedBytes>>10)
			}
			return nil
		})
		if n == r.first {
			r.t.Logf("%d KiB used take %d KiB", usedBytes>>10, taken>>10)
		}
	}
}

// fill writes runs with gaps between them in small pieces, as a guest's new file system does. XFS would allocate the gaps.
func (r *conformance) fill() {
	for run := range int64(4) {
		for off := int64(0); off < 8*mib; off += 128 << 10 {
			r.guest.write(run*16*mib+off, 128<<10)
		}
	}
	r.awaitTaken(32*mib, 2*mib)
}

func (r *conformance) overwrite() {
	if done := r.guest.overwrite(32); done != 32 {
		r.must(fmt.Errorf("no space after %d overwrites", done))
	}
	r.awaitTaken(32*mib, 2*mib)
	r.guest.expect()
}

func (r *conformance) snapshotAndMerge() {
	paths := []string{r.guest.name}
	r.must(r.control.TakeSnapshot(r.ctx, volumeName, "before", paths))
	r.guest.overwrite(8)
	r.awaitTaken(32*mib+8*960<<10, 3*mib)
	r.must(r.control.DeleteSnapshot(r.ctx, volumeName, "before", paths))
	r.awaitTaken(32*mib, 2*mib)
	r.guest.expect()
}

func (r *conformance) discard() {
	r.guest.discard()
	r.awaitTaken(0, mib)
	r.guest.expect()
}

// runFull has a guest write until it is refused. Guests can still overwrite their blocks then, and so a snapshot is refused.
func (r *conformance) runFull() {
	for n := range int64(16) {
		r.guest.write(n*mib, mib)
	}
	for _, n := range r.Nodes {
		r.fs.squeeze(r.cluster, n, reserveBytes+64*mib)
	}
	for n := int64(0); r.big.tryWrite(n*mib, mib); n++ {
	}
	r.t.Logf("full after %d MiB", len(r.big.want))
	for range 4 {
		if done := r.guest.overwrite(16); done != 16 {
			r.must(fmt.Errorf("a full volume has no space after %d overwrites", done))
		}
	}
	r.await("a snapshot to be refused", func() error {
		for _, n := range r.Nodes { // logs that shrink free some space
			r.fs.squeeze(r.cluster, n, reserveBytes-8*mib)
		}
		err := r.control.TakeSnapshot(r.ctx, volumeName, "full", []string{r.guest.name})
		if err == nil {
			r.must(r.control.DeleteSnapshot(r.ctx, volumeName, "full", []string{r.guest.name}))
			return errors.New("it was taken")
		}
		if strings.Contains(err.Error(), "no free space") {
			return nil
		}
		return err
	})
	r.big.expect()
}

// recover deletes a file in the volume, and nothing else.
func (r *conformance) recover() {
	r.must(r.big.file.Remove(r.ctx))
	r.awaitWrite(r.guest, 20*mib)
	r.awaitUpToDate()
}

func (r *conformance) awaitWrite(m *image, off int64) {
	r.t.Helper()
	r.await("space for a write", func() error {
		if !m.tryWrite(off, mib) {
			return errors.New("there is none")
		}
		return nil
	})
}

// loseLastByte has something else fill all disks while a guest writes. Reads, restarts and deletions must work all the same.
func (r *conformance) loseLastByte() {
	other := r.newImage("other.raw")
	r.awaitWrite(other, 0)
	for _, n := range r.Nodes { // they cannot notice before the next write
		n.Kill(syscall.SIGSTOP)
	}
	for _, n := range r.Nodes {
		r.fs.squeeze(r.cluster, n, 0)
	}
	for _, n := range r.Nodes {
		n.Kill(syscall.SIGCONT)
	}
	for n := int64(21); r.guest.tryWrite(n*mib, mib); n++ {
	}
	r.guest.expect()
	r.restart(syscall.SIGKILL)
	r.guest.expect()
	r.must(other.file.Remove(r.ctx))
	for _, n := range r.Nodes {
		r.fs.release(r.cluster, n)
	}
	r.awaitWrite(r.guest, 60*mib)
	r.awaitUpToDate()
}

// restartAndRead reads each node's own copy.
func (r *conformance) restartAndRead() {
	r.restart(syscall.SIGTERM)
	r.awaitUpToDate()
	for _, n := range r.Nodes {
		r.must(r.SetPrimary(r.ctx, volumeName, n))
		r.guest.expect()
	}
}
