// Package monitor samples the load of this machine and the I/O of its guests, and collects those of the
// other nodes. It serves trinas load and trinas top.
//
// It must never make a request wait for a disk, for Proxmox or for a node that does not answer. Floor 6.
package monitor

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/agent/load"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/latency"
)

// Node is the part of replica.Node that a Monitor uses.
type Node interface {
	imageFinder
	IsWitness() bool
	PeerAddresses() []string
	Stats() replica.Stats
	Pools() []replica.PoolStatus
	Queued(least time.Duration) []replica.QueuedRequests
	Known() replica.Status
	SetHostReport(replica.Machine)
	HostReports() []replica.Told
	Gather(ctx context.Context)
	Ask(ctx context.Context, node, topic string, body []byte) ([]byte, error)
}

// Config holds what a Monitor needs from the daemon.
type Config struct {
	Node     Node
	Name     string  // of this node
	Host     string  // replica.Machine.Host
	DataDir  string  // "": the node runs without one
	Proxmox  pve.Dir // "": there is none
	Interval time.Duration
	Log      *slog.Logger
	// Activity returns the requests of the NFS and NBD servers since its previous call.
	Activity func() Activity
	// Problems returns the health problems of the daemon's other parts.
	Problems func() []replica.Problem
}

// Monitor measures this machine's load periodically, and passes it to the other nodes. It keeps the
// reports of all nodes for an hour, so that requests for them need not wait.
type Monitor struct {
	Config
	ioHistory load.IOHistory // of all nodes together

	// Only run uses these.
	sampler  *load.Sampler
	names    *imageNames
	guests   *guestNames
	problems *machineProblems
	writes   latency.Counts // of the log, at the last sample
	measured time.Time

	stopped context.CancelFunc
	ended   chan struct{}

	mu        sync.Mutex
	histories map[string]*load.History // by node
	newest    map[string]*load.Report  // not changed once it is here
	sample    ioSample                 // this node's newest; likewise
}

// Start begins to measure.
func Start(c Config) *Monitor {
	ctx, cancel := context.WithCancel(context.Background())
	k := &Monitor{
		Config:    c,
		ioHistory: load.NewIOHistory(c.Interval),
		sampler:   load.NewSampler(load.Options{DataDir: c.DataDir, Peers: c.Node.PeerAddresses, Pools: func() []load.Pool { return namedPools(c.Node.Pools()) }}),
		names:     &imageNames{node: c.Node, log: c.Log},
		guests:    &guestNames{dir: c.Proxmox, log: c.Log},
		problems:  newMachineProblems(c.Name, c.DataDir),
		measured:  time.Now(),
		stopped:   cancel, ended: make(chan struct{}),
		histories: map[string]*load.History{}, newest: map[string]*load.Report{}, sample: ioSample{taken: time.Now()},
	}
	go k.run(ctx)
	return k
}

// Stop ends the measurements. It waits for a hung file system only until ctx ends.
func (k *Monitor) Stop(ctx context.Context) {
	k.stopped()
	select {
	case <-k.ended:
	case <-ctx.Done():
	}
}

func (k *Monitor) run(ctx context.Context) {
	defer close(k.ended)
	defer k.names.stop()
	tick := time.NewTicker(k.Interval)
	defer tick.Stop()
	for {
		k.measure()
		k.Node.Gather(ctx)
		k.collect()
		k.recordIO()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// measure samples this machine, and sets the report that the other nodes get.
func (k *Monitor) measure() {
	r, err := k.sampler.Sample()
	if err != nil {
		k.Log.Warn("cannot measure this machine's load", "event", "load-unknown", "err", err)
		return
	}
	limitCapacity(&r.Capacity, k.Node.Pools())
	stats := k.Node.Stats()
	k.sampler.AddWear(&r, stats.GuestBytes)
	span := time.Since(k.measured)
	if r.IntervalSec > 0 {
		writes := stats.LogWrites.Since(&k.writes)
		r.LogWrites = new(latencyOf(&writes, span))
	}
	activity := k.Activity()
	images := activity.images(span, k.names.of)
	r.AddImages(images)
	sample := ioSample{Images: images, Names: k.guests.of(images, r.Guests), taken: time.Now()}
	k.mu.Lock()
	k.sample = sample
	k.mu.Unlock()
	k.writes, k.measured = stats.LogWrites, time.Now()
	history := k.keep(k.Name, &r)
	judged := load.Judge(&r, history)
	raw, err := json.Marshal(r)
	if err != nil { // no type of a report can fail to be encoded
		k.Log.Warn("cannot measure this machine's load", "event", "load-unknown", "err", err)
		return
	}
	m := replica.Machine{Health: replica.Healthy, Reason: judged.Trouble, Busy: judged.Busy, Load: raw, Host: k.Host,
		Problems: slices.Concat(k.problems.find(&r), k.Problems())}
	if judged.Trouble != "" {
		m.Health = replica.Degraded
	}
	k.Node.SetHostReport(m)
}

// limitCapacity reduces the size of the data directory's file system to the node's own measurement, which
// is smaller if a thin pool limits it.
func limitCapacity(c *load.Amount, all []replica.PoolStatus) {
	for _, p := range all {
		if p.Name == replica.DefaultPool && p.TotalBytes > 0 {
			c.TotalBytes = min(c.TotalBytes, max(p.TotalBytes, c.UsedBytes))
		}
	}
}

// namedPools converts the node's own measurements, because an access to a pool's path may hang.
func namedPools(all []replica.PoolStatus) (named []load.Pool) {
	for _, p := range all {
		if p.Name != replica.DefaultPool {
			named = append(named, load.Pool{Name: p.Name, Path: p.Path, Unavailable: p.Unavailable != "", Full: p.Lack != "",
				Capacity: load.Amount{UsedBytes: p.TotalBytes - min(p.FreeBytes, p.TotalBytes), TotalBytes: p.TotalBytes}})
		}
	}
	return named
}

func latencyOf(c *latency.Counts, span time.Duration) load.Latency {
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	return load.Latency{PerSec: perSec(c.Total(), span), P50Ms: ms(c.Quantile(0.5)), P99Ms: ms(c.Quantile(0.99)),
		MeanMs: ms(c.Sum / time.Duration(max(c.Total(), 1)))}
}

// perSec returns a rate, truncated to one decimal.
func perSec(n uint64, span time.Duration) float64 {
	return float64(int64(10*float64(n)/span.Seconds())) / 10
}

// collect stores the reports of the other nodes, and forgets former members.
func (k *Monitor) collect() {
	members := map[string]bool{}
	for _, t := range k.Node.HostReports() {
		members[t.Node] = true
		if t.Self || !t.Ever || len(t.Load) == 0 || t.Age > k.Interval+time.Second {
			continue
		}
		r := &load.Report{}
		if err := json.Unmarshal(t.Load, r); err != nil {
			k.Log.Debug("a node's load cannot be read", "peer", t.Node, "err", err)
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
func (k *Monitor) recordIO() {
	var sum load.IO
	for _, n := range k.Load(0).Nodes {
		if n.Answers {
			sum.Add(n.Load.TotalIO())
		}
	}
	k.ioHistory.Add(time.Now(), sum)
}

// keep makes r a node's newest report, and returns the node's history.
func (k *Monitor) keep(node string, r *load.Report) *load.History {
	k.mu.Lock()
	defer k.mu.Unlock()
	h := k.histories[node]
	if h == nil {
		h = load.NewHistory(k.Interval)
		k.histories[node] = h
	}
	h.Add(r)
	k.newest[node] = r
	return h
}

// Own returns this machine's newest report, or nil if there is none yet.
func (k *Monitor) Own() *load.Report {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.newest[k.Name]
}

// Load returns the known load of all nodes, without asking any.
func (k *Monitor) Load(history time.Duration) control.Load {
	now := time.Now()
	out := control.Load{IntervalSec: k.Interval.Seconds(), Nodes: []control.NodeLoad{}, Volumes: []control.VolumeLoad{}}
	for _, t := range k.Node.HostReports() {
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
			n.Answers = t.Connected && age < 3*k.Interval.Seconds()
		}
		if h != nil && history > 0 {
			n.History = new(h.Since(now.Add(-history)))
		}
		out.Nodes = append(out.Nodes, n)
	}
	for _, v := range k.Node.Known().Volumes {
		out.Volumes = append(out.Volumes, control.VolumeLoad{Volume: v.Name, Primary: v.Primary, UsedBytes: v.UsedBytes, SizeUnknown: v.SizeUnknown, FreeBytes: v.FreeBytes})
	}
	return out
}
