package report

import (
	"context"
	"fmt"
	"maps"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/ask"
	"trinas/agent/journal"
	"trinas/replica/text"
)

// Topic asks an agent for its own files, and those of its machine.
const Topic ask.Topic[struct{}, []Part] = control.ReportTopic

// agentWait is how long an agent waits for its sources. The command waits longer, so that it gets the
// others if one hangs.
const agentWait = 10 * time.Second

// Agent is an agent's side of the report. Its functions may hang.
type Agent struct {
	Version string
	Config  func() config.Config // in effect
	Status  func(ctx context.Context) control.Status
	Events  func() []journal.Entry // of this node
	// JournalSocket is the path of trinas-journal.socket, or empty if there is none.
	JournalSocket string

	collector Collector
}

// Register adds the handler of Topic.
func (a *Agent) Register(handlers ask.Handlers) {
	Topic.Handle(handlers, func(ctx context.Context, _ string, _ struct{}) ([]Part, error) {
		return a.collect(ctx, slices.Concat(a.sources(), machineSources(), []Source{helperJournal(a.JournalSocket)})), nil
	})
}

// Own returns the files that only the agent has. A command on its node reads the machine itself.
func (a *Agent) Own(ctx context.Context) []Part { return a.collect(ctx, a.sources()) }

// AgentFiles returns the names of the files of Own.
func AgentFiles() (names []string) {
	for _, s := range new(Agent).sources() {
		names = append(names, s.Name)
	}
	return names
}

func (a *Agent) collect(ctx context.Context, sources []Source) []Part {
	ctx, cancel := context.WithTimeout(ctx, agentWait)
	defer cancel()
	return a.collector.Collect(ctx, sources)
}

func (a *Agent) sources() []Source {
	return []Source{
		{Name: "version.txt", Read: func(context.Context) (string, error) {
			return fmt.Sprintf("trinas %s (%s, %s), API level %d\n", a.Version, runtime.Version(), runtime.GOARCH, control.Level), nil
		}},
		{Name: "config.txt", Read: func(context.Context) (string, error) { return configInEffect(a.Config()) }},
		{Name: "status.json", MaxBytes: LargeBytes, Read: func(ctx context.Context) (string, error) { return JSON(a.Status(ctx)) }},
		{Name: "events.txt", MaxBytes: LargeBytes, IsLog: true, Read: func(context.Context) (string, error) { return eventLines(a.Events()), nil }},
		{Name: "goroutines.txt", MaxBytes: LargeBytes, Read: goroutines},
	}
}

// goroutines returns the stacks in the form that groups equal ones. The full form would stop the agent
// while it is written, and shows the values of arguments.
func goroutines(context.Context) (string, error) {
	var b strings.Builder
	err := pprof.Lookup("goroutine").WriteTo(&b, 1)
	return b.String(), err
}

// alertFailed is the event that quotes the output of alert.command or sendmail, which may repeat their
// credentials in any form.
const alertFailed = "alert-failed"

// Harmless returns an event without the details that may hold a secret, and whether it had any.
func Harmless(e journal.Entry) (_ journal.Entry, changed bool) {
	if changed = e.Event == alertFailed; changed {
		e.Details = map[string]string{"err": removed}
	}
	return e, changed
}

// eventLines lays events out like the agent's log.
func eventLines(entries []journal.Entry) string {
	var b strings.Builder
	for _, e := range entries {
		e, _ = Harmless(e)
		details := map[string]string{"volume": e.Volume, "peer": e.Peer}
		maps.Copy(details, e.Details)
		if e.Took > 0 {
			details["took"] = e.Took.String()
		}
		fmt.Fprintf(&b, "%s %s %s: %s", logTime(e.Time), e.Level, e.Event, text.Line(e.Text))
		for _, key := range slices.Sorted(maps.Keys(details)) {
			if value := details[key]; value != "" {
				fmt.Fprintf(&b, " %s=%q", key, scrub(value)) // quoting would hide some secrets from the rules
			}
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// logTime is in UTC, so that the logs of all nodes can be merged.
func logTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
