package monitor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/ask"
	"trinas/agent/load"
	"trinas/replica"
)

// topTopic asks another agent for its ioSample. The images are fetched on demand, because the load
// report travels with every status and must stay small.
const topTopic ask.Topic[ask.NoBody, ioSample] = "top"

// topWait is how long Top waits for another node.
const topWait = 600 * time.Millisecond

// queuedLeast hides the short waits that any busy image has.
const queuedLeast = 100 * time.Millisecond

// ioSample is the I/O through one node in its latest sample.
type ioSample struct {
	Images []load.Image             `json:"images"`
	Names  map[int]string           `json:"names"`            // of guests, by VMID
	Queued []replica.QueuedRequests `json:"queued,omitempty"` // at the time of the answer
	Stale  time.Duration            `json:"stale,omitempty"`  // its age, if a newer sample is overdue

	taken time.Time
}

// Register adds the topic of trinas top. monitor returns the agent's monitor, or nil. An agent without
// one serves no guest yet, and replies with an empty object.
func Register(handlers ask.Handlers, monitor func() *Monitor) {
	ask.Topic[ask.NoBody, any](topTopic).Handle(handlers, func(context.Context, string, ask.NoBody) (any, error) {
		if k := monitor(); k != nil {
			return k.latestSample(), nil
		}
		return struct{}{}, nil
	})
}

func (k *Monitor) latestSample() ioSample {
	k.mu.Lock()
	sample := k.sample
	k.mu.Unlock()
	if age := time.Since(sample.taken); age >= 3*k.Interval {
		sample.Stale = age
	}
	sample.Queued = k.Node.Queued(queuedLeast)
	return sample
}

// Top gathers the I/O of all nodes, within topWait.
func (k *Monitor) Top(ctx context.Context, history time.Duration) (control.Top, error) {
	if k.Node.IsWitness() {
		return control.Top{}, &control.Error{Text: "this node is a witness, which is not told about guests", Hint: "ask a node that stores data"}
	}
	ctx, cancel := context.WithTimeout(ctx, topWait)
	defer cancel()
	status := k.Node.Known()
	nodes := slices.DeleteFunc(status.Nodes, func(n replica.NodeStatus) bool { return n.Witness || n.Joining })
	reports := map[string]*load.Report{}
	for _, n := range k.Load(0).Nodes {
		if n.Answers {
			reports[n.Node] = n.Load
		}
	}
	samples := make([]nodeSample, len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() {
			sample, err := topTopic.Call(ctx, k.Node.Ask, n.Name, ask.NoBody{})
			samples[i] = readSample(n.Name, sample, err, reports[n.Name])
		})
	}
	asking.Wait()
	out := mergeSamples(samples)
	out.IntervalSec, out.Waits = k.Interval.Seconds(), append([]replica.Wait{}, status.Waits...)
	if history > 0 {
		out.History = new(k.ioHistory.Since(time.Now().Add(-history)))
	}
	return out, nil
}

// nodeSample is what is known of one node. gap says what is missing, and is "" if nothing is.
type nodeSample struct {
	node, gap string
	ioSample
}

// readSample interprets a node's answer. report is that node's current load report, or nil.
func readSample(node string, sample ioSample, err error, report *load.Report) nodeSample {
	s := nodeSample{node: node, ioSample: sample}
	_, declined := errors.AsType[*replica.DeclinedError](err)
	switch {
	case declined && report != nil && report.IO == nil:
		s.Images, s.Names = report.Images(), runningNames(report.Guests)
		s.gap = node + " runs an older version of trinas: its waiting requests are missing, and its latencies are medians"
	case errors.Is(err, replica.ErrNotConnected):
		s.gap = node + " is unreachable: its guests are missing"
	case errors.Is(err, context.DeadlineExceeded):
		s.gap = node + " does not answer in time: its guests are missing"
	case err != nil:
		s.gap = fmt.Sprintf("the guests of %s are missing: %v", node, err)
	case s.Stale > 0:
		s.Images = nil
		s.gap = fmt.Sprintf("%s has taken no sample for %s: its guests are missing", node, s.Stale.Round(time.Second))
	}
	return s
}

// mergeSamples lists the images of all nodes, and sums them up by guest.
func mergeSamples(samples []nodeSample) control.Top {
	out := control.Top{Guests: []control.TopGuest{}, Images: []control.TopImage{}, Incomplete: []control.TopNode{}}
	for _, s := range samples {
		if s.gap != "" {
			out.Incomplete = append(out.Incomplete, control.TopNode{Node: s.node, Reason: s.gap})
		}
		out.Queued = append(out.Queued, s.Queued...)
		index := map[int]int{} // in out.Guests, by VMID
		for _, image := range s.Images {
			vmid := image.VMID()
			row := control.TopGuest{VMID: vmid, Name: s.Names[vmid], Node: s.node, IO: image.IO()}
			out.Images = append(out.Images, control.TopImage{Volume: image.Volume, Path: image.Path, TopGuest: row})
			out.Total.Add(row.IO)
			if at, listed := index[vmid]; listed {
				out.Guests[at].Add(row.IO)
			} else {
				index[vmid] = len(out.Guests)
				out.Guests = append(out.Guests, row)
			}
		}
	}
	order := func(a, b control.TopGuest) int {
		return cmp.Or(cmp.Compare(b.OldestWaitSec, a.OldestWaitSec), cmp.Compare(b.IOPS(), a.IOPS()),
			cmp.Compare(a.VMID, b.VMID), strings.Compare(a.Node, b.Node))
	}
	slices.SortFunc(out.Guests, order)
	slices.SortStableFunc(out.Images, func(a, b control.TopImage) int { return order(a.TopGuest, b.TopGuest) })
	return out
}
