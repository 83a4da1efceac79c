package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/test/internal/wait"
	"trinas/test/lab"
)

const (
	// scaleRowTimeout bounds one row, including its set-up.
	scaleRowTimeout = 15 * time.Minute
	// scalePoll is the interval of polls beside a measurement, long enough not to disturb it.
	scalePoll = 50 * time.Millisecond
	// neighborBytes is the size of the image of a guest whose latency is measured.
	neighborBytes = 64 << 20
	// changedRunBytes is the length of a run that a guest changes between two snapshots.
	changedRunBytes = 32 << 10
)

// scaleBench is the part that measures large volumes. Each row starts clusters of its own.
type scaleBench struct {
	*bench
	trials   []trial
	clusters int // started so far
}

// scaleRow is a group of trials that -pattern selects by name.
type scaleRow struct {
	name     string
	run      func(context.Context) error
	optional bool // runs only if -pattern is given
}

func (b *scaleBench) rows() []scaleRow {
	return []scaleRow{
		{name: "converge", run: b.converge},
		{name: "interrupt", run: b.interrupt},
		{name: "missed", run: b.missedWrites},
		{name: "table-1", run: func(ctx context.Context) error { return b.largeTable(ctx, 1) }},
		{name: "table-2", run: func(ctx context.Context) error { return b.largeTable(ctx, 2) }},
		{name: "table-resync", run: b.largeResync},
		{name: "cpu", run: b.cpuPerWrite},
		{name: "wear", run: b.checkpointWear},
		{name: "merge-rate", run: b.mergeRates},
		{name: "merge-busy", run: b.mergesUnderWrites},
		{name: "links", run: b.busyLinks},
		{name: "fragments", run: b.fragments},
		{name: "commands", run: b.commands},
		{name: "mirror-first", run: b.mirrorFirstCopy},
		{name: "mirror-break", run: b.mirrorBreak},
		{name: "mirror-age", run: func(ctx context.Context) error { return b.mirrorAges(ctx, 256<<20) }},
		{name: "mirror-wide", run: func(ctx context.Context) error { return b.mirrorAges(ctx, 4<<30) }},
		{name: "idle", run: b.idleTraffic, optional: true},
		{name: "stages", run: b.serialStages, optional: true},
		{name: "slow-pool", run: b.slowPool, optional: true},
		{name: "reboot", run: b.reboot, optional: true},
	}
}

// measureScale runs the selected rows in turn, once for each round. A row that fails does not keep the
// others from running: it is listed as missed, and its error is returned beside the figures.
func measureScale(ctx context.Context, s settings) (*figures, error) {
	b := &scaleBench{bench: &bench{settings: s, started: time.Now()}}
	var errs []error
	for round := range s.rounds {
		for _, row := range b.rows() {
			if !s.pattern.MatchString(row.name) || row.optional && s.pattern.String() == "" || ctx.Err() != nil {
				continue
			}
			b.say("%s, round %d of %d", row.name, round+1, s.rounds)
			errs = append(errs, b.runRow(ctx, row))
		}
	}
	if len(b.trials) == 0 {
		return nil, errors.Join(ctx.Err(), fmt.Errorf("-pattern %q: no row has run", s.pattern))
	}
	b.say("done")
	f := &figures{Date: time.Now().Format(time.DateOnly), Machine: describeMachine(), Rounds: s.rounds}
	f.Long, f.Shrink = medianTrials(b.trials), s.shrink
	return f, errors.Join(append(errs, ctx.Err())...)
}

func (b *scaleBench) runRow(ctx context.Context, row scaleRow) error {
	ctx, cancel := context.WithTimeout(ctx, scaleRowTimeout)
	defer cancel()
	if err := row.run(ctx); err != nil {
		b.note(trial{Name: row.name + ": errors", Value: 1, Most: true, Detail: "the row did not finish"})
		return fmt.Errorf("%s: %w", row.name, err)
	}
	return nil
}

// scaled divides a full size or count by -shrink.
func (b *scaleBench) scaled(full int64) int64 { return max(full/b.shrink, 1) }

// scaledTime divides a duration by -shrink, but leaves at least a second.
func (b *scaleBench) scaledTime(full time.Duration) time.Duration {
	return max(full/time.Duration(b.shrink), time.Second)
}

// cluster is a lab with one volume. Guests and commands use the first node, which is the primary.
type cluster struct {
	*lab.Lab
	*server
	first, last *lab.Node
	agent       *control.Client // of the first node
	volumeDir   string          // relative to a node's data directory
	opened      []*lab.Images
}

// withCluster runs do on a new cluster. After a failure only the agents' logs are kept.
func (b *scaleBench) withCluster(ctx context.Context, nodes int, config string, do func(*cluster) error) error {
	return b.withLab(ctx, lab.Options{Nodes: nodes, Config: config}, do)
}

func (b *scaleBench) withLab(ctx context.Context, opt lab.Options, do func(*cluster) error) (err error) {
	b.clusters++
	opt.Binary, opt.Dir, opt.Name, opt.Config = b.binary, b.dir, fmt.Sprint("scale", b.clusters), opt.Config+lab.MetricsConfig
	l, err := lab.Open(ctx, opt)
	if err != nil {
		return err
	}
	c := &cluster{Lab: l, first: l.Nodes[0], last: l.Nodes[opt.Nodes-1], agent: control.NewClient(l.Nodes[0].Socket())}
	defer func() {
		if err = errors.Join(err, c.close()); err != nil {
			err = fmt.Errorf("%w\nlogs are in %s", err, l.Dir)
			return
		}
		err = l.Remove()
	}()
	if c.server, err = startCluster(ctx, l); err != nil {
		return err
	}
	st, err := c.first.Volume(ctx, volume)
	if err := errors.Join(err, c.ready(ctx)); err != nil {
		return err
	}
	c.volumeDir = replica.VolumeDir(st.ID)
	return do(c)
}

// close stops the agents and removes their data.
func (c *cluster) close() error {
	for _, images := range c.opened {
		images.Close()
	}
	c.agent.Close()
	err := c.Lab.Close()
	for _, n := range c.Nodes {
		err = errors.Join(err, os.RemoveAll(n.DataDir()))
	}
	return err
}

// replicaDir is the directory of a node's replica of the volume.
func (c *cluster) replicaDir(n *lab.Node) string { return filepath.Join(n.DataDir(), c.volumeDir) }

// open opens or creates images, and writes the first filledBytes of each. They are closed with the
// cluster.
func (c *cluster) open(ctx context.Context, filledBytes int64, names ...string) (*lab.Images, error) {
	images, err := c.first.OpenImages(ctx, volume, names...)
	if err != nil {
		return nil, err
	}
	c.opened = append(c.opened, images)
	if filledBytes == 0 {
		return images, nil
	}
	return images, images.Fill(ctx, filledBytes)
}

// activate makes an image available over NBD on the first node.
func (c *cluster) activate(ctx context.Context, image string) (control.Disk, error) {
	if err := c.agent.Activate(ctx, volume, image, 0); err != nil {
		return control.Disk{}, err
	}
	return c.agent.Disk(ctx, volume, image)
}

// imageNames returns the names of count guests' images.
func imageNames(count int) []string {
	names := make([]string, count)
	for i := range names {
		names[i] = "guest" + strconv.Itoa(i) + ".raw"
	}
	return names
}

// during runs a workload for as long as do takes.
func during(ctx context.Context, images *lab.Images, w lab.Workload, do func() error) (loaded, error) {
	began := time.Now()
	stop := images.Start(ctx, w)
	failure := do()
	latencies, err := stop()
	return loaded{writes: len(latencies), took: time.Since(began), rounds: latencies}, errors.Join(failure, err)
}

// writeFor runs a workload for a fixed time.
func writeFor(ctx context.Context, images *lab.Images, w lab.Workload, length time.Duration) (loaded, error) {
	return during(ctx, images, w, func() error { return wait.Sleep(ctx, length) })
}

// poll evaluates a condition every scalePoll, and reports whether it came true within the timeout.
func poll(ctx context.Context, timeout time.Duration, holds func() (bool, error)) (bool, error) {
	for began := time.Now(); time.Since(began) < timeout; {
		if ok, err := holds(); ok || err != nil {
			return ok, err
		}
		if err := wait.Sleep(ctx, scalePoll); err != nil {
			return false, err
		}
	}
	return false, nil
}

func mebibytes(bytes int64) float64 { return float64(bytes) / (1 << 20) }

// oneIf is 1 for true and 0 for false, for trials whose result is yes or no.
func oneIf(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

func (b *scaleBench) note(t trial) {
	b.trials = append(b.trials, t)
	b.say("%s: %.2f%s (%s); %s", t.Name, t.Value, t.Unit, t.goalText(), t.Detail)
}
