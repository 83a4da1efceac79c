package daemon

import (
	"context"
	"os"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/report"
	"trinas/agent/journal"
)

// journalVariable names trinas-journal.socket's path in the agent's environment. The unit sets it.
const journalVariable = "TRINAS_JOURNAL_SOCKET"

// newReporter returns this run's side of trinas report. It works before there is a node.
func (d *daemon) newReporter() *report.Agent {
	return &report.Agent{
		Version:       d.version,
		JournalSocket: os.Getenv(journalVariable),
		Config: func() config.Config {
			d.mu.Lock()
			defer d.mu.Unlock()
			return d.config
		},
		Status: func(ctx context.Context) control.Status {
			st := control.Status{Agent: d.About()}
			if c, err := d.Cluster(); err == nil {
				st.Status = new(c.Status(ctx))
			}
			return st
		},
		Events: func() []journal.Entry { return d.ring.Since(time.Time{}) },
	}
}

// Report implements control.ReportingAgent.
func (d *daemon) Report(ctx context.Context) []control.ReportPart { return d.reporter.Own(ctx) }
