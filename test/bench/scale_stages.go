package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/google/pprof/profile"

	"trinas/agent/control"
	"trinas/test/internal/wait"
	"trinas/test/lab"
)

// This file measures the processor time of each part of the write path that only one core can run at a
// time. On a node with enough cores and fast devices, the most expensive one limits a volume.

// stage is such a part. Its time includes all that its function calls, also in the kernel.
type stage struct {
	name, function string
	perPeer        bool // the primary runs it once for each of two secondaries
}

var stages = []stage{
	{"NBD reader", "trinas/nfsgw/nbd.(*Conn).receive", false},
	{"Raft loop", "trinas/replica/group.(*Group).run", false},
	{"sender", "trinas/replica/transport.(*raftQueue).write", true},
	{"receiver", "trinas/replica/transport.(*Transport).receive", true},
	{"log writer", "trinas/replica/wal.(*Log).writeQueue", false},
	{"indirect writer", "trinas/replica/group/internal/staging.(*Storer).Run", false},
	{"applier", "trinas/replica/group.(*Group).applyAll", false},
	{"write-back", "trinas/replica/group.(*Group).WriteBack", false},
}

// stageLoad is what qemu-img writes.
type stageLoad struct {
	name                   string
	depth                  int
	blockBytes, stepBytes  int64
	imageBytes, fillsBytes int64
}

var stageLoads = []stageLoad{
	{"1 MiB to new blocks", 16, 1 << 20, 1 << 20, 1 << 40, 0},
	{"1 MiB overwrites", 16, 1 << 20, 1 << 20, 512 << 20, 512 << 20},
	// A prime step scatters them. A saturated stage works in batches, which the deep queue brings about.
	{"4 KiB overwrites", 128, 4 << 10, 4099 * 4 << 10, 512 << 20, 512 << 20},
}

func (b *scaleBench) serialStages(ctx context.Context) error {
	for _, load := range stageLoads {
		err := b.withLab(ctx, lab.Options{Nodes: 3, Profiles: true}, func(c *cluster) error {
			profiles, writes, err := b.profileWrites(ctx, c, load)
			if err != nil {
				return err
			}
			return b.noteStages(load, profiles, writes)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", load.name, err)
		}
	}
	return nil
}

// profileWrites returns the profiles of the primary and of a secondary, and the number of writes in them.
func (b *scaleBench) profileWrites(ctx context.Context, c *cluster, load stageLoad) (profiles [2][]byte, writes float64, err error) {
	const counter = "trinas_nbd_written_bytes_total"
	images, err := c.open(ctx, load.fillsBytes/b.shrink, imageName)
	if err != nil {
		return profiles, 0, err
	}
	if err := images.Truncate(ctx, b.scaled(load.imageBytes)); err != nil {
		return profiles, 0, err
	}
	disk, err := c.activate(ctx, imageName)
	if err != nil {
		return profiles, 0, err
	}
	defer startWrites(ctx, c, disk, load)()
	if err := wait.Sleep(ctx, b.scaledTime(3*time.Second)); err != nil {
		return profiles, 0, err
	}
	var errs [4]error
	var before, after float64
	var recording sync.WaitGroup
	before, errs[2] = c.first.Metric(ctx, counter)
	for i, n := range []*lab.Node{c.first, c.last} {
		recording.Go(func() { profiles[i], errs[i] = n.Profile(ctx, int(b.scaledTime(10*time.Second).Seconds())) })
	}
	recording.Wait()
	if after, errs[3] = c.first.Metric(ctx, counter); after == before && errs[3] == nil {
		errs[3] = errors.New("qemu-img has written nothing")
	}
	return profiles, (after - before) / float64(load.blockBytes), errors.Join(errs[:]...)
}

// startWrites writes until stop is called.
func startWrites(ctx context.Context, c *cluster, disk control.Disk, load stageLoad) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { // it ends by being killed, and the caller notices if it has not written
		_, _ = c.first.Output(ctx, "qemu-img", "bench", "-w", "-f", "raw", "-d", strconv.Itoa(load.depth), "-c", "1000000000", "--pattern", "165",
			"-s", strconv.FormatInt(load.blockBytes, 10), "-S", strconv.FormatInt(load.stepBytes, 10), nbdURL(disk))
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// noteStages reports the speed at which the most expensive stage would saturate a core. It keeps the
// profiles for go tool pprof.
func (b *scaleBench) noteStages(load stageLoad, profiles [2][]byte, writes float64) error {
	var times [2]map[string]time.Duration
	for i, role := range []string{"primary", "secondary"} {
		p, err := profile.ParseData(profiles[i])
		if err != nil {
			return fmt.Errorf("profile of the %s: %w", role, err)
		}
		times[i] = stageTimes(p, i == 0)
		name := strings.ReplaceAll(load.name+" "+role, " ", "-") + ".pprof"
		if err := os.WriteFile(filepath.Join(b.dir, name), profiles[i], 0o644); err != nil {
			return err
		}
	}
	// Large writes are given per GiB, and small ones per write.
	unit, scale := "µs per write", 1e6/writes
	t := trial{Name: "a core's limit, " + load.name, Value: writes, Goal: 100_000, Unit: " writes a second"}
	if load.blockBytes >= 1<<20 {
		unit, scale = "ms per GiB", 1e3/gibibytes(int64(writes)*load.blockBytes)
		t.Value, t.Goal, t.Unit = writes*float64(load.blockBytes)/1e9, 1.5, " GB/s"
	}
	var first string
	var most time.Duration
	var list []string
	for _, s := range stages {
		if took := max(times[0][s.name], times[1][s.name]); took > most {
			first, most = s.name, took
		}
		list = append(list, fmt.Sprintf("%s %.1f and %.1f", s.name, times[0][s.name].Seconds()*scale, times[1][s.name].Seconds()*scale))
	}
	if most == 0 {
		return errors.New("the profiles have none of the stages' functions")
	}
	t.Value /= most.Seconds()
	t.Detail = fmt.Sprintf("a model, set by the %s; %s on the primary and on a secondary: %s", first, unit, strings.Join(list, ", "))
	b.note(t)
	return nil
}

// stageTimes sums up a profile by stage. A sample counts for each stage on its stack, because a goroutine
// that runs a later stage inline is not free for its own.
func stageTimes(p *profile.Profile, isPrimary bool) map[string]time.Duration {
	times := map[string]time.Duration{}
	for _, sample := range p.Sample {
		var stack []string
		for _, location := range sample.Location {
			for _, line := range location.Line {
				stack = append(stack, line.Function.Name)
			}
		}
		for _, s := range stages {
			if took := time.Duration(sample.Value[len(sample.Value)-1]); !slices.Contains(stack, s.function) {
				continue
			} else if s.perPeer && isPrimary {
				times[s.name] += took / 2
			} else {
				times[s.name] += took
			}
		}
	}
	return times
}
