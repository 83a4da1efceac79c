package daemon

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/agent/notify"
	"trinas/replica"
)

// beatEvery is how often the watchdog checks the node, and pings systemd's watchdog.
const beatEvery = time.Second

// watchdog pings systemd's watchdog while the loops of the node's groups make progress. It also gives systemd
// the node's status line whenever that changes. replica.Node.WatchDataDisk deals with a hanging disk.
type watchdog struct {
	systemd    *notify.Systemd
	node       func() *replica.Node // nil: not a member yet
	stuckAfter time.Duration

	quit  chan struct{}
	ended chan struct{}

	loops  map[string]replica.HangCounter
	status string // the last line sent to systemd
}

// startPulse starts a watchdog. Until the agent is ready, systemd ignores the pings, but shows the status
// line.
func startPulse(systemd *notify.Systemd, node func() *replica.Node, stuckAfter time.Duration) *watchdog {
	p := &watchdog{systemd: systemd, node: node, stuckAfter: stuckAfter, quit: make(chan struct{}), ended: make(chan struct{})}
	go p.run()
	return p
}

// stop returns once the watchdog has sent its last message to systemd.
func (p *watchdog) stop() {
	close(p.quit)
	<-p.ended
}

func (p *watchdog) run() {
	defer close(p.ended)
	tick := time.NewTicker(beatEvery)
	defer tick.Stop()
	for {
		p.check()
		select {
		case <-tick.C:
		case <-p.quit:
			return
		}
	}
}

func (p *watchdog) check() {
	node := p.node()
	if node == nil {
		p.systemd.Alive()
		return
	}
	hung := p.hung(node.Vitals())
	if len(hung) == 0 || slices.Contains(hung, replica.LogVital) { // a restart does not help a disk
		p.systemd.Alive()
	}
	if status := statusLine(node.Summary(), hung); status != p.status {
		p.status = status
		p.systemd.Status(status)
	}
}

// hung returns the names of the loops that hang, beginning with the log's.
func (p *watchdog) hung(vitals []replica.LoopProgress) (names []string) {
	loops := make(map[string]replica.HangCounter, len(vitals))
	for _, v := range vitals {
		counter := p.loops[v.Name]
		if counter.Check(v.Steps, v.Busy) >= p.stuckAfter {
			names = append(names, v.Name)
		}
		loops[v.Name] = counter
	}
	p.loops = loops
	return names
}

// statusLine describes the node's state in one line, with its problems first.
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

// startPulse starts the watchdog, unless it is running.
func (d *daemon) startPulse() {
	if d.watchdog == nil {
		d.watchdog = startPulse(d.systemd, d.currentNode, time.Duration(d.config.Log.StuckAfter))
	}
}

func (d *daemon) stopPulse() error {
	if d.watchdog != nil {
		d.watchdog.stop()
		d.watchdog = nil
	}
	return nil
}
