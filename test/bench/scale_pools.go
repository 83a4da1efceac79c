package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/test/internal/wait"
	"trinas/test/lab"
)

const (
	hardDiskWrites = 150
	hardDiskBytes  = 100 << 20

	slowPool, slowVolume = "hdd", "bulk"
	slowGuests           = 4
	slowDepth            = 16 // of each guest
	slowImageBytes       = 256 << 20
	burstWrites          = 128
)

// slowPool saturates a volume on hard disks with random writes, beside a guest in the default pool.
func (b *scaleBench) slowPool(ctx context.Context) error {
	if os.Geteuid() != 0 {
		return errors.New("loop devices need root")
	}
	// The smallest log turns over most often, so the slow volume's checkpoints have the least time.
	return b.withCluster(ctx, 3, lab.SmallLogConfig, func(c *cluster) error {
		var disks []*diskLimit
		for _, n := range c.Nodes {
			d, err := addHardDisk(ctx, n)
			if err != nil {
				return err
			}
			defer d.remove()
			disks = append(disks, d)
		}
		slow, err := c.openSlowVolume(ctx)
		if err != nil {
			return err
		}
		defer slow.Close()
		return b.besideSlowPool(ctx, c, slow, disks)
	})
}

// openSlowVolume creates the volume in the slow pool, and fills its images. Their guests run on a
// secondary.
func (c *cluster) openSlowVolume(ctx context.Context) (*lab.Images, error) {
	if _, err := c.first.CLI(ctx, "volume", "create", slowVolume, "--pool", slowPool); err != nil {
		return nil, err
	}
	for _, n := range c.Nodes {
		if err := c.first.AwaitUpToDate(ctx, slowVolume, n.Name); err != nil {
			return nil, err
		}
	}
	if err := c.SetPrimary(ctx, slowVolume, c.last); err != nil {
		return nil, err
	}
	images, err := c.first.OpenImages(ctx, slowVolume, imageNames(slowGuests)...)
	if err != nil {
		return nil, err
	}
	if err := images.Fill(ctx, slowImageBytes); err != nil {
		images.Close()
		return nil, err
	}
	return images, nil
}

func (b *scaleBench) besideSlowPool(ctx context.Context, c *cluster, slow *lab.Images, disks []*diskLimit) error {
	fast, err := c.open(ctx, neighborBytes, "neighbor")
	if err != nil {
		return err
	}
	unix.Sync()
	for _, d := range disks {
		if err := d.set(hardDiskWrites, hardDiskBytes); err != nil {
			return err
		}
	}
	guest := lab.Scattered(loadBytes, 1, neighborBytes)
	alone, err := writeFor(ctx, fast, guest, b.scaledTime(time.Minute))
	if err != nil {
		return err
	}
	if err := b.burst(ctx, fast, slow); err != nil {
		return err
	}

	var beside loaded
	var watched poolWatch
	saturating, err := during(ctx, slow, lab.Scattered(loadBytes, slowGuests*slowDepth, slowImageBytes), func() (err error) {
		beside, err = during(ctx, fast, guest, func() error { return watched.run(ctx, c, b.scaledTime(5*time.Minute)) })
		return err
	})
	if err != nil {
		return err
	}
	resyncs := 0
	for _, n := range c.Nodes {
		begun, err := n.Events("resync-begin")
		if resyncs += begun; err != nil {
			return err
		}
	}
	b.note(trial{Name: "slow pool: a fast guest's p99 over that alone", Value: beside.millis(0.99) / alone.millis(0.99), Goal: 2, Most: true,
		Detail: fmt.Sprintf("%.2f ms at %.0f/s, alone %.2f ms at %.0f/s", beside.millis(0.99), beside.perSecond(), alone.millis(0.99), alone.perSecond())})
	b.note(trial{Name: "slow pool: the largest log over its limit", Value: watched.logMiB / watched.limitMiB, Goal: 1, Most: true,
		Detail: fmt.Sprintf("%.0f of %.0f MiB", watched.logMiB, watched.limitMiB)})
	b.note(trial{Name: "slow pool: resyncs", Value: float64(resyncs), Most: true,
		Detail: fmt.Sprintf("a replica was not UpToDate in %d of %d looks", watched.behind, watched.looks)})
	b.note(trial{Name: "slow pool: its guests' longest write", Value: saturating.millis(1) / 1000, Goal: 5, Most: true, Unit: " s",
		Detail: fmt.Sprintf("%.0f/s at depth %d for %.0f s; median %.0f ms, p99 %.0f ms", saturating.perSecond(), slowGuests*slowDepth,
			saturating.took.Seconds(), saturating.millis(0.5), saturating.millis(0.99))})
	return nil
}

// burst compares the latency of a few random writes to the idle slow pool with that in the fast one.
func (b *scaleBench) burst(ctx context.Context, fast, slow *lab.Images) error {
	w := lab.Scattered(loadBytes, 1, neighborBytes)
	w.Count = burstWrites
	var onFast, onSlow loaded
	var errFast, errSlow error
	onFast.rounds, errFast = fast.Write(ctx, w)
	onSlow.rounds, errSlow = slow.Write(ctx, w)
	if err := errors.Join(errFast, errSlow); err != nil {
		return err
	}
	b.note(trial{Name: fmt.Sprintf("slow pool: median of a burst of %d writes", burstWrites), Value: onSlow.millis(0.5), NoGoal: true, Unit: " ms",
		Detail: fmt.Sprintf("p99 %.2f ms; in the fast pool %.2f and %.2f ms", onSlow.millis(0.99), onFast.millis(0.5), onFast.millis(0.99))})
	return nil
}

// poolWatch is the worst that the nodes have reported during a run.
type poolWatch struct {
	logMiB, limitMiB float64
	looks, behind    int
}

func (w *poolWatch) run(ctx context.Context, c *cluster, length time.Duration) error {
	for began := time.Now(); time.Since(began) < length; w.looks++ {
		if err := wait.Sleep(ctx, 500*time.Millisecond); err != nil {
			return err
		}
		st, err := c.Nodes[w.looks%len(c.Nodes)].Status(ctx)
		if err != nil {
			return err
		}
		w.logMiB, w.limitMiB = max(w.logMiB, mebibytes(int64(st.Log.Bytes))), mebibytes(int64(st.Log.LimitBytes))
		behind := 0
		for _, v := range st.Volumes {
			for _, r := range v.Replicas {
				if r.State != replica.UpToDate {
					behind = 1
				}
			}
		}
		w.behind += behind
	}
	return nil
}

// addHardDisk gives a node the slow pool: ext4 on a loop device, whose speed the result can limit. Its
// data is in memory, so that it takes nothing from the disk of the log. It is mounted in the agent's
// own mount namespace, and disappears with the agent.
func addHardDisk(ctx context.Context, n *lab.Node) (*diskLimit, error) {
	dir, pid := filepath.Join(n.Dir, slowPool), strconv.Itoa(n.PID())
	backing, err := os.CreateTemp("/dev/shm", "trinas-bench-")
	if err != nil {
		return nil, err
	}
	defer os.Remove(backing.Name()) // the loop device keeps it
	if err := errors.Join(backing.Truncate(16<<30), backing.Close(), os.Mkdir(dir, 0o755)); err != nil {
		return nil, err
	}
	for _, args := range [][]string{
		{"mkfs.ext4", "-q", "-T", "largefile", "-E", "lazy_itable_init=0,lazy_journal_init=0", backing.Name()},
		{"nsenter", "--target", pid, "--mount", "mount", "-o", "loop", backing.Name(), dir},
	} {
		if _, err := n.Output(ctx, args[0], args[1:]...); err != nil {
			return nil, err
		}
	}
	agent := control.NewClient(n.Socket())
	defer agent.Close()
	if _, err := agent.AddPool(ctx, slowPool, control.PoolDir{Path: dir}); err != nil {
		return nil, err
	}
	return newDeviceLimit(filepath.Join("/proc", pid, "root", dir), n.PID())
}
