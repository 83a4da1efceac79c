// Package daemon runs the agent of one node. It starts the node, the gateways and the control API
// in order, connects them, and stops them in reverse order.
//
// It must never decide what replica or nfsgw decide, and it never parses flags or formats the
// output of commands.
//
// Floor 9.
package daemon

import (
	"context"
	"log/slog"
	"time"

	"trinas/agent/config"
)

// Options configures one run of the agent.
type Options struct {
	// Config must have passed Validate.
	Config config.Config
	// LoadConfig returns the configuration that the next start would get. If it is nil, the agent does not
	// test that start.
	LoadConfig func() (config.Config, error)
	// ConfigFile is the file that Config.DataDir comes from, and may be missing. If it is empty,
	// trinas init and trinas join cannot choose another data directory.
	ConfigFile string
	// Version is reported in the status, in the metrics and to other nodes.
	Version string
	// Log must not be nil.
	Log *slog.Logger
	// Pprof is the loopback address that serves runtime profiles. Empty means none.
	Pprof string
	// OwnsProcess lets Run change process-wide settings: the I/O flusher state, the OOM score, locked
	// memory and the garbage collector's. The first re-executes the program, so tests leave this false.
	OwnsProcess bool
	// DrillLease is how long a drill continues without renewal. Zero means drill.LeaseTime.
	DrillLease time.Duration
}

// Run starts the agent, waits until ctx ends or a part of the agent fails, and stops it. It returns
// nil only after a stop that ctx requested.
func Run(ctx context.Context, o Options) error {
	if o.OwnsProcess {
		prepareProcess(o.Log)
	}
	return newDaemon(o).runAll(ctx)
}

// warnOfConfig logs the values of the configuration that are probably mistakes.
func (d *daemon) warnOfConfig() {
	for _, w := range d.config.Warnings() {
		d.log.Warn(w.Text+": "+w.Next, "event", "config-implausible", "key", w.Key)
	}
}

// prepareProcess applies the process-wide settings. The agent also runs without them, so a failure
// is only a warning.
func prepareProcess(log *slog.Logger) {
	if err := becomeIOFlusher(); err != nil {
		log.Warn("a guest that swaps to a volume of its own node could stall: "+
			"run the agent with CAP_SYS_RESOURCE", "event", "no-io-flusher", "cause", err)
	}
	if err := protectFromOOM(); err != nil {
		log.Warn("the agent may be killed when this machine runs out of memory, which blocks the guests: "+
			"run it with CAP_SYS_RESOURCE", "event", "oom-victim", "cause", err)
	}
	if err := lockProgram(); err != nil {
		log.Warn("the agent may stall when this machine is short of memory, which blocks the guests: "+
			"run it with LimitMEMLOCK=128M", "event", "program-not-locked", "cause", err)
	}
}
