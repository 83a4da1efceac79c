package daemon

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/ask"
	"trinas/agent/journal"
	"trinas/replica"
)

// eventsTopic asks an agent for the events of its node.
const eventsTopic ask.Topic[eventsRequest, []journal.Entry] = "events"

const (
	eventsWait = time.Second     // for a node's answer
	sameWithin = 5 * time.Second // two nodes' reports within this time are of one event; this allows for their clocks too
)

// eventsRequest asks for the events after a time on the clock of the node that answers.
type eventsRequest struct {
	Since time.Time `json:"since"`
}

func (d *daemon) answerEvents(_ context.Context, _ string, req eventsRequest) ([]journal.Entry, error) {
	return d.ring.Since(req.Since), nil
}

// Events gathers the events of all nodes after a time. It takes at most eventsWait.
func (d *daemon) Events(ctx context.Context, since time.Time) control.Events {
	node := d.currentNode()
	if node == nil {
		return control.Events{Events: describeEvents(mergeEvents(d.ring.Since(since)), nil), Missing: []control.MissingNode{}}
	}
	return gatherEvents(ctx, node, since)
}

// gatherEvents asks all nodes, this one too.
func gatherEvents(ctx context.Context, node *replica.Node, since time.Time) control.Events {
	ctx, cancel := context.WithTimeout(ctx, eventsWait)
	defer cancel()
	var mu sync.Mutex
	var all []journal.Entry
	missing := []control.MissingNode{}
	var asking sync.WaitGroup
	members := node.Known().Nodes
	for _, m := range members {
		asking.Go(func() {
			told, err := eventsTopic.Call(ctx, node.Ask, m.Name, eventsRequest{since})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				missing = append(missing, control.MissingNode{Node: m.Name, Error: err.Error()})
			}
			all = append(all, told...)
		})
	}
	asking.Wait()
	slices.SortFunc(missing, func(a, b control.MissingNode) int { return strings.Compare(a.Node, b.Node) })
	return control.Events{Events: describeEvents(mergeEvents(all), members), Missing: missing}
}

// describeEvents sets the events' sentences. Agents up to release 0.3.0 log some peers by number, so
// the sentence gets the member's name instead.
func describeEvents(events []control.Event, members []replica.NodeStatus) []control.Event {
	names := map[string]string{}
	for _, m := range members {
		names[fmt.Sprint(m.ID)], names[fmt.Sprint("node ", m.ID)] = m.Name, m.Name
	}
	for _, m := range members {
		names[m.Name] = m.Name // a name may look like a number
	}
	for i := range events {
		entry := events[i].Entry
		entry.Peer = cmp.Or(names[entry.Peer], entry.Peer)
		events[i].Sentence = entry.Sentence()
	}
	return events
}

// mergeEvents sorts the nodes' events, and merges those that several nodes report. It keeps the first report,
// with the longest duration that any node has measured.
func mergeEvents(all []journal.Entry) []control.Event {
	slices.SortStableFunc(all, func(a, b journal.Entry) int { return a.Time.Compare(b.Time) })
	shared := map[string]bool{}
	for _, e := range journal.Events() {
		shared[e.Name] = e.Shared
	}
	out := []control.Event{}
	newest := map[string]int{} // the index in out of the last event with each subject
	for _, e := range all {
		about := strings.Join([]string{e.Event, e.Volume, e.Peer, e.Details["group"], e.Details["primary"], e.Details["term"]}, "\x00")
		if i, seen := newest[about]; seen && shared[e.Event] && e.Time.Sub(out[i].Time) < sameWithin && !slices.Contains(out[i].Nodes, e.Node) {
			out[i].Nodes = append(out[i].Nodes, e.Node)
			out[i].IDs = append(out[i].IDs, e.ID)
			out[i].Took = max(out[i].Took, e.Took)
			continue
		}
		newest[about] = len(out)
		out = append(out, control.Event{Entry: e, Nodes: []string{e.Node}, IDs: []string{e.ID}})
	}
	return out
}

// keepEvents loads the events of earlier runs, and stores those of this run from now on. That begins only
// here, so that a directory without an identity stays empty.
func (d *daemon) keepEvents(ctx context.Context) error {
	dir, _ := d.ownDir()
	if !d.eventsLoaded {
		d.eventsLoaded = true
		if err := d.runUnlessDiskHangs(func() error { d.ring.Load(dir); return nil }); err != nil {
			return err
		}
	}
	d.background.Go(func() {
		if err := d.ring.Keep(ctx, dir); err != nil {
			d.log.Warn("events will be lost when the agent restarts", "event", "events-not-kept", "err", err)
		}
	})
	return nil
}
