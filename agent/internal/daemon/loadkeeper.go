package daemon

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/mirror"
	"trinas/agent/internal/protect"
	"trinas/agent/load"
	"trinas/replica"
	"trinas/replica/latency"
)

// loadMonitor measures this machine's load every few seconds, tells it to the other nodes, and keeps what
// all of them have told for an hour, so that it can be asked for at any moment.
type loadMonitor struct {
	interval time.Duration
	node     *replica.Node
	activity func() fileActivity
	log      *slog.Logger

	ioHistory load.IOHistory // of all nodes together

	// The goroutine's own.
	sampler    *load.Sampler
	names      *imageNames
	guests     *guestNames
	problems   *machineProblems
	protection *protect.Service
	mirrors    *mirror.Service
	writes     latency.Counts // of the log, at the last look
	looked     time.Time

	stopped context.CancelFunc
	ended   chan struct{}

	mu        sync.Mutex
	histories map[string]*load.History // by node
	newest    map[string]*load.Report  // not changed once it is here
	sample    ioSample                 // this node's newest; likewise
}

// keepLoad begins to measure.
func (d *daemon) keepLoad(node *replica.Node) {
	ctx, cancel := context.WithCancel(context.Background())
	interval, dataDir := time.Duration(d.config.Load.Interval), d.config.DataDir
	k := &loadMonitor{
		interval: interval, node: node, activity: d.takeActivity, log: d.log,
		ioHistory:  load.NewIOHistory(interval),
		sampler:    load.NewSampler(load.Options{DataDir: dataDir, Peers: node.PeerAddresses}),
		names:      &imageNames{node: node, log: d.log},
		guests:     &guestNames{dir: d.proxmox(), log: d.log},
		problems:   newMachineProblems(node.Name(), dataDir),
		protection: d.protection, mirrors: d.mirrors,
		looked:  time.Now(),
		stopped: cancel, ended: make(chan struct{}),
		histories: map[string]*load.History{}, newest: map[string]*load.Report{}, sample: ioSample{taken: time.Now()},
	}
	go k.run(ctx)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.load = k
}

// stop ends it. A file system that hangs is not waited for longer than ctx lets.
func (k *loadMonitor) stop(ctx context.Context) {
	k.stopped()
	select {
	case <-k.ended:
	case <-ctx.Done():
	}
}

func (k *loadMonitor) run(ctx context.Context) {
	defer close(k.ended)
	defer k.names.stop()
	tick := time.NewTicker(k.interval)
	defer tick.Stop()
	for {
		k.look()
		k.node.Gather(ctx)
		k.hear()
		k.recordIO()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// look measures this machine and tells the others.
func (k *loadMonitor) look() {
	r, err := k.sampler.Sample()
	if err != nil {
		k.log.Warn("cannot measure this machine's load", "event", "load-unknown", "err", err)
		return
	}
	figures := k.node.Figures()
	span := time.Since(k.looked)
	if r.IntervalSec > 0 {
		writes := figures.LogWrites.Since(&k.writes)
		r.LogWrites = new(latencyOf(&writes, span))
	}
	activity := k.activity()
	images := activity.images(span, k.names.of)
	r.AddImages(images)
	sample := ioSample{Images: images, Names: k.guests.of(images, r.Guests), taken: time.Now()}
	k.mu.Lock()
	k.sample = sample
	k.mu.Unlock()
	k.writes, k.looked = figures.LogWrites, time.Now()
	history := k.keep(k.node.Name(), &r)
	judged := load.Judge(&r, history)
	raw, err := json.Marshal(r)
	if err != nil { // no type of a report can fail to be encoded
		k.log.Warn("cannot measure this machine's load", "event", "load-unknown", "err", err)
		return
	}
	m := replica.Machine{Health: replica.Healthy, Reason: judged.Trouble, Busy: judged.Busy, Load: raw,
		Problems: slices.Concat(k.problems.find(&r), k.protection.Problems(), k.mirrors.Problems())}
	if judged.Trouble != "" {
		m.Health = replica.Degraded
	}
	k.node.SetHostReport(m)
}

func latencyOf(c *latency.Counts, span time.Duration) load.Latency {
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	return load.Latency{PerSec: perSec(c.Total(), span), P50Ms: ms(c.Quantile(0.5)), P99Ms: ms(c.Quantile(0.99)),
		MeanMs: ms(c.Sum / time.Duration(max(c.Total(), 1)))}
}

// perSec leaves a digit after the point.
func perSec(n uint64, span time.Duration) float64 {
	return float64(int64(10*float64(n)/span.Seconds())) / 10
}

// hear takes in what the other nodes have told, and forgets those that are no members any more.
func (k *loadMonitor) hear() {
	members := map[string]bool{}
	for _, t := range k.node.HostReports() {
		members[t.Node] = true
		if t.Self || !t.Ever || len(t.Load) == 0 || t.Age > k.interval+time.Second {
			continue
		}
		r := &load.Report{}
		if err := json.Unmarshal(t.Load, r); err != nil {
			k.log.Debug("a node's load cannot be read", "peer", t.Node, "err", err)
			continue
		}
		k.keep(t.Node, r)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for name := range k.newest {
		if !members[name] {
			delete(k.newest, name)
			delete(k.histories, name)
		}
	}
}

// recordIO adds the I/O of all nodes that answer to the history.
func (k *loadMonitor) recordIO() {
	var sum load.IO
	for _, n := range k.load(0).Nodes {
		if n.Answers {
			sum.Add(n.Load.TotalIO())
		}
	}
	k.ioHistory.Add(time.Now(), sum)
}

// keep makes r a node's newest report, and returns the node's history.
func (k *loadMonitor) keep(node string, r *load.Report) *load.History {
	k.mu.Lock()
	defer k.mu.Unlock()
	h := k.histories[node]
	if h == nil {
		h = load.NewHistory(k.interval)
		k.histories[node] = h
	}
	h.Add(r)
	k.newest[node] = r
	return h
}

// own is this machine's newest report; nil: none yet.
func (k *loadMonitor) own() *load.Report {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.newest[k.node.Name()]
}

// load puts together what is known of all nodes, without asking any.
func (k *loadMonitor) load(history time.Duration) control.Load {
	now := time.Now()
	out := control.Load{IntervalSec: k.interval.Seconds(), Nodes: []control.NodeLoad{}, Volumes: []control.VolumeLoad{}}
	for _, t := range k.node.HostReports() {
		n := control.NodeLoad{Node: t.Node, Self: t.Self, Connected: t.Connected, Health: t.Health, HealthReason: t.Reason}
		k.mu.Lock()
		r, h := k.newest[t.Node], k.histories[t.Node]
		k.mu.Unlock()
		if r != nil {
			age := t.Age.Seconds()
			if t.Self {
				age = now.Sub(r.Time).Seconds()
			}
			n.Load, n.AgeSec = r, &age
			n.Answers = t.Connected && age < 3*k.interval.Seconds()
		}
		if h != nil && history > 0 {
			n.History = new(h.Since(now.Add(-history)))
		}
		out.Nodes = append(out.Nodes, n)
	}
	for _, v := range k.node.Known().Volumes {
		out.Volumes = append(out.Volumes, control.VolumeLoad{Volume: v.Name, Primary: v.Primary, UsedBytes: v.UsedBytes, FreeBytes: v.FreeBytes})
	}
	return out
}

// stopLoad ends that. What was measured can still be asked for.
func (d *daemon) stopLoad(ctx context.Context) {
	if d.load != nil {
		ctx, cancel := context.WithTimeout(ctx, besidesTimeout)
		defer cancel()
		d.load.stop(ctx)
	}
}
