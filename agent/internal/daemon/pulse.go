package daemon

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"trinas/agent/notify"
	"trinas/replica"
	"trinas/replica/disk"
)

// beatEvery is how often the pulse looks at the node. systemd's watchdog is pinged as often.
const beatEvery = time.Second

// watchdog watches the loops that the node is nothing without, keeps systemd's watchdog content while
// they continue, and tells systemd the node's state in a line when it changes.
//
// A loop hangs when looks over stuckAfter have found the same step in it. Looks are counted, not
// time: when the whole process was stopped (SIGSTOP, a suspended host) no look took place either.
type watchdog struct {
	systemd    *notify.Systemd
	node       func() *replica.Node // nil: not a member yet
	probe      *readProbe
	stuckAfter time.Duration

	stuck chan error // capacity 1: why the log hangs
	quit  chan struct{}
	ended chan struct{}

	beats  map[string]beat
	status string // as systemd knows it
}

// beat is what a look has found, and how many looks in a row have found the same.
type beat struct {
	steps uint64
	still int
}

// startPulse begins to look. Before the agent is ready systemd takes the pings for nothing, and shows the state.
func startPulse(systemd *notify.Systemd, node func() *replica.Node, probe *readProbe, stuckAfter time.Duration) *watchdog {
	p := &watchdog{systemd: systemd, node: node, probe: probe, stuckAfter: stuckAfter,
		stuck: make(chan error, 1), quit: make(chan struct{}), ended: make(chan struct{})}
	go p.run()
	return p
}

// stop ends the looking; it returns when nothing more is told to systemd.
func (p *watchdog) stop() {
	close(p.quit)
	<-p.ended
}

func (p *watchdog) run() {
	defer close(p.ended)
	tick := time.NewTicker(beatEvery)
	defer tick.Stop()
	for {
		p.look()
		select {
		case <-tick.C:
		case <-p.quit:
			return
		}
	}
}

func (p *watchdog) look() {
	node := p.node()
	if node == nil {
		p.systemd.Alive()
		return
	}
	hung := p.hung(append(node.Vitals(), p.probe.progress()))
	if len(hung) == 0 {
		p.systemd.Alive()
	} else if hung[0] == replica.LogVital {
		p.report("a write to the log", p.stuckAfter)
	} else if slices.Contains(hung, diskVital) {
		p.report("a read", p.patienceFor(diskVital))
	}
	if status := statusLine(node.Summary(), hung); status != p.status {
		p.status = status
		p.systemd.Status(status)
	}
}

func (p *watchdog) report(what string, within time.Duration) {
	select {
	case p.stuck <- diskHangs(what, within):
	default: // told
	}
}

// readPatience returns how long a read may take. It waits behind write-back, which the log may not, if
// it has a disk of its own.
func readPatience(stuckAfter time.Duration) time.Duration { return 2 * stuckAfter }

// patienceFor returns how long a loop may be stalled.
func (p *watchdog) patienceFor(vital string) time.Duration {
	if vital == diskVital {
		return readPatience(p.stuckAfter)
	}
	return p.stuckAfter
}

// hung returns the names of what hangs, the log's first.
func (p *watchdog) hung(vitals []replica.LoopProgress) (names []string) {
	beats := make(map[string]beat, len(vitals))
	for _, v := range vitals {
		b, seen := p.beats[v.Name]
		if !seen || !v.Busy || b.steps != v.Steps {
			b = beat{steps: v.Steps}
		} else {
			b.still++
		}
		beats[v.Name] = b
		if time.Duration(b.still)*beatEvery >= p.patienceFor(v.Name) {
			names = append(names, v.Name)
		}
	}
	p.beats = beats
	return names
}

// statusLine is the node's state in one line, what is wrong first.
func statusLine(s replica.Summary, hung []string) string {
	var parts []string
	list := func(text string, names []string) {
		if len(names) > 0 {
			parts = append(parts, text+strings.Join(names, ", "))
		}
	}
	list("hung: ", hung)
	list("guests wait (trinas health): ", s.Waiting)
	if s.Diskless {
		parts = append(parts, "runs without its data disk (trinas health)")
	} else {
		list("replica failed: ", s.Failed)
	}
	list("no primary: ", s.Alone)
	for _, r := range s.Resyncs {
		parts = append(parts, fmt.Sprintf("resync of %s: %d%%", r.Volume, r.Percent))
	}
	role := fmt.Sprintf("primary of %d, secondary of %d volumes", len(s.Primary), len(s.Secondary))
	if s.Witness {
		role = replica.RoleWitness
	}
	parts = append(parts, role, fmt.Sprintf("%d of %d nodes connected", s.Connected, s.Nodes))
	return strings.Join(parts, "; ")
}

// startPulse begins to watch, once.
func (d *daemon) startPulse() {
	if d.watchdog == nil {
		d.watchdog = startPulse(d.systemd, d.currentNode, &d.diskProbe, time.Duration(d.config.Log.StuckAfter))
	}
}

func (d *daemon) stopPulse() error {
	if d.watchdog != nil {
		d.watchdog.stop()
		d.watchdog = nil
	}
	return nil
}

// diskVital is the name of a readProbe's progress.
const diskVital = "data directory"

// readProbe reads a block from the data disk every second. That reveals a hung disk on which guests
// only read, or whose log is elsewhere.
type readProbe struct {
	steps atomic.Uint64 // odd during a read
}

// run ends with ctx, unless the disk hangs. Errors are left to the parts that need the data.
func (p *readProbe) run(ctx context.Context, files disk.FS) {
	tick := time.NewTicker(beatEvery)
	defer tick.Stop()
	block := disk.AlignedBytes(disk.BlockBytes)
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		p.steps.Add(1)
		if f, err := files.Open(replica.IdentityFile, disk.ReadOnly); err == nil {
			_, _ = f.ReadStored(block, 0)
			f.Close()
		}
		p.steps.Add(1)
	}
}

func (p *readProbe) progress() replica.LoopProgress {
	steps := p.steps.Load()
	return replica.LoopProgress{Name: diskVital, Steps: steps, Busy: steps%2 == 1}
}
