package cli

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clustercmd"
	"trinas/agent/internal/cli/monitorcmd"
	"trinas/agent/internal/cli/protectcmd"
	"trinas/agent/internal/report"
	"trinas/agent/internal/term"
	"trinas/replica"
)

// reportHistory is how much of the load's history a report has.
const reportHistory = 10 * time.Minute

// gatherReport collects the files of all nodes at once, and returns after wait at the latest.
func (c *cli) gatherReport(ctx context.Context, configPath string, wait time.Duration) *report.Archive {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	client := c.Client()
	host, _ := os.Hostname() // the archive can do without a name
	archive := &report.Archive{Version: c.Version, Time: time.Now()}
	archive.Node, _, _ = strings.Cut(host, ".")

	var gathering sync.WaitGroup
	var ofHost, ofAgent, ofCluster []report.Part
	gathering.Go(func() { ofHost = new(report.Collector).Collect(ctx, report.HostSources(configPath)) })
	gathering.Go(func() {
		var err error
		if ofAgent, err = client.Report(ctx); err != nil {
			for _, name := range report.AgentFiles() {
				ofAgent = append(ofAgent, report.Missing(name, err))
			}
		}
	})

	st, err := base.MemberStatus(ctx, client)
	if err != nil {
		err = fmt.Errorf("%w; only this node is covered, so run trinas report on another node too", err)
		ofCluster = []report.Part{report.Missing("", err)}
		st.Status = &replica.Status{}
	} else {
		archive.Node = st.Node.Name
		gathering.Go(func() { ofCluster = new(report.Collector).Collect(ctx, clusterSources(client, st)) })
	}
	ofNodes := make([][]report.Part, len(st.Nodes))
	for i, n := range st.Nodes {
		if n.ID != st.Node.ID {
			gathering.Go(func() { ofNodes[i] = askForReport(ctx, client, st, n) })
		}
	}
	gathering.Wait()

	archive.Add(report.ClusterDir, ofCluster...)
	archive.Add(report.NodeDir(archive.Node), append(ofAgent, ofHost...)...)
	for i, n := range st.Nodes {
		archive.Add(report.NodeDir(n.Name), ofNodes[i]...)
	}
	return archive
}

// askForReport returns the files of another node.
func askForReport(ctx context.Context, client *control.Client, st control.Status, n replica.NodeStatus) []report.Part {
	parts, err := base.AskNode(ctx, client, st, n, report.Topic, struct{}{})
	if err != nil {
		return []report.Part{report.Missing("", err)}
	}
	return append(parts, report.BeyondAgent(n.Name)...)
}

// clusterSources returns the outputs of the commands that describe the whole cluster. Agents of earlier
// releases provide them too.
func clusterSources(client *control.Client, st control.Status) []report.Source {
	status := func(context.Context) (control.Status, error) { return st, nil }
	events := commandOutput("events.txt", func(ctx context.Context) (control.Events, error) {
		return client.Events(ctx, time.Time{})
	}, reportEventsText)
	events.IsLog = true
	return []report.Source{
		commandOutput("status.txt", status, monitorcmd.StatusText),
		commandOutput("health.txt", status, func(st control.Status) string { return monitorcmd.HealthReport(base.HealthOf(st, nil)) }),
		events,
		commandOutput("df.txt", func(ctx context.Context) (control.Space, error) { return client.Space(ctx, "", true) },
			func(s control.Space) string { return monitorcmd.SpaceText(s, true, true) }),
		commandOutput("points.txt", func(ctx context.Context) (control.Protection, error) { return client.Protection(ctx, "", "", false) },
			protectcmd.GuestPointsText),
		commandOutput("mirrors.txt", client.Mirrors, func(all control.Mirrors) string { return protectcmd.MirrorsText(all, time.Now()) }),
		commandOutput("certificates.txt", client.Keys, clustercmd.KeysTable),
		commandOutput("top.txt", func(ctx context.Context) (control.Top, error) { return client.Top(ctx, false, 0) }, monitorcmd.TopView{Order: monitorcmd.TopOrders()[0]}.Text),
		commandOutput("load.txt", func(ctx context.Context) (control.Load, error) { return client.Load(ctx, 0) }, monitorcmd.LoadText),
		{Name: "load.json", MaxBytes: 4 * report.LargeBytes, Read: func(ctx context.Context) (string, error) {
			load, err := client.Load(ctx, reportHistory)
			if err != nil {
				return "", err
			}
			return report.JSON(load)
		}},
	}
}

// commandOutput returns a source that asks the agent, and words the answer as a command does.
func commandOutput[T any](name string, get func(context.Context) (T, error), words func(T) string) report.Source {
	return report.Source{Name: name, MaxBytes: report.LargeBytes, Read: func(ctx context.Context) (string, error) {
		value, err := get(ctx)
		if err != nil {
			return "", err
		}
		return term.Show(value, words).Text(), nil
	}}
}

func reportEventsText(all control.Events) string {
	for i, e := range all.Events {
		if entry, changed := report.Harmless(e.Entry); changed {
			all.Events[i].Sentence = entry.Sentence()
		}
	}
	lines := monitorcmd.EventsText(all.Events)
	for _, m := range all.Missing {
		lines += fmt.Sprintf("no answer from %s, whose own events are missing: %s\n", m.Node, m.Error)
	}
	return lines
}
