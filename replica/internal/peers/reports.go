package peers

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/call"
	"trinas/replica/internal/status"
)

const (
	// PatientWait bounds GatherPatiently, and other calls that may wait for a slow node.
	PatientWait = 2 * time.Second
	// usualWait bounds Gather.
	usualWait = 300 * time.Millisecond
	// quickWait bounds GatherQuickly. silentWait replaces it for nodes that did not answer the last time.
	quickWait  = 25 * time.Millisecond
	silentWait = 5 * time.Millisecond
)

// MaxLoadBytes bounds Machine.Load.
const MaxLoadBytes = 1 << 20

// ReportTTL is how long the last report of a connected but silent node stays valid.
const ReportTTL = 10 * time.Second

// arrival describes how a report has reached this node.
type arrival struct {
	ahead      time.Duration // the sender's wall clock minus this node's
	connection uint64        // the connection that carried the request (sessions.connection)
}

// reportCache holds the latest report of each node.
type reportCache struct {
	mu   sync.Mutex
	by   map[uint64]status.Report
	via  map[uint64]arrival
	when map[uint64]time.Duration // arrival of each report, on the node's clock

	silent map[uint64]bool          // nodes that timed out since their last report
	clocks map[uint64]time.Duration // offsets of wrong clocks at the last check (watchClocks)
}

// storeReport stores a node's report, and drops the reports of nodes that are no longer members.
func (t *Table) storeReport(node uint64, r status.Report, via arrival) {
	if len(r.Machine.Load) > MaxLoadBytes {
		r.Machine.Load = nil
	}
	s := t.Cluster.State()
	if slices.ContainsFunc(r.Members, func(m cluster.Member) bool { return s.IsAhead(m.ID) }) {
		defer t.Cluster.Changed()
	}
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	t.cache.by[node], t.cache.when[node] = r, t.Clock()
	t.cache.via[node] = via
	delete(t.cache.silent, node)
	for id := range t.cache.by {
		if s.Node(id) == nil {
			delete(t.cache.by, id)
			delete(t.cache.when, id)
			delete(t.cache.via, id)
			delete(t.cache.silent, id)
		}
	}
}

// noteSilent records that a node has not answered in time.
func (t *Table) noteSilent(node uint64) {
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	t.cache.silent[node] = true
}

func (t *Table) isSilent(node uint64) bool {
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	return t.cache.silent[node]
}

// Recent returns a node's latest report if it is no older than ReportTTL.
func (t *Table) Recent(node uint64) (r status.Report, ok bool) {
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	when, ok := t.cache.when[node]
	if !ok || t.Clock()-when > ReportTTL {
		return status.Report{}, false
	}
	return t.cache.by[node], true
}

// Latest returns a node's latest report and its age, however old it is.
func (t *Table) Latest(node uint64) (r status.Report, age time.Duration, ok bool) {
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	when, ok := t.cache.when[node]
	return t.cache.by[node], t.Clock() - when, ok
}

// IsDiskless reports whether a node has said, since it last connected, that it runs without its data
// directory. It also answers for this node.
func (t *Table) IsDiskless(node uint64) bool {
	if node == t.Self {
		return t.Diskless
	}
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	return t.cache.by[node].Diskless != "" && t.cache.via[node].connection == t.Connection(node)
}

// Key returns the fingerprint of a node's key, as that node or any other has reported it, or "".
func (t *Table) Key(node uint64) string {
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	key := t.cache.by[node].Keys[node]
	for _, r := range t.cache.by {
		key = cmp.Or(key, r.Keys[node])
	}
	return key
}

// Gather asks the connected nodes for their reports, and returns those that arrive in time.
func (t *Table) Gather(ctx context.Context) map[uint64]status.Report {
	return t.gatherReports(ctx, usualWait, usualWait)
}

// GatherPatiently is Gather for callers that must not mistake a slow node for a silent one.
func (t *Table) GatherPatiently(ctx context.Context) map[uint64]status.Report {
	return t.gatherReports(ctx, PatientWait, PatientWait)
}

// GatherQuickly is Gather for callers that poll, and can use the previous reports of slow nodes.
func (t *Table) GatherQuickly(ctx context.Context) map[uint64]status.Report {
	return t.gatherReports(ctx, quickWait, silentWait)
}

// gatherReports asks the connected nodes for their reports, and returns those that arrive within
// wait. For a node that did not answer the previous request, the limit is silent instead.
func (t *Table) gatherReports(ctx context.Context, wait, silent time.Duration) map[uint64]status.Report {
	var mu sync.Mutex
	fresh := map[uint64]status.Report{}
	var asking sync.WaitGroup
	for _, id := range t.IDs() {
		if !t.Net.Connected(id) {
			continue
		}
		patience := wait
		if t.isSilent(id) {
			patience = silent
		}
		if patience < wait && (t.Witness || t.IsWitness(id)) {
			// The link to a witness may be slow, and a polling caller would fill it with reports
			// that arrive too late. GatherPatiently does wait for these reports.
			continue
		}
		asking.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			r, via := status.Report{}, arrival{connection: t.Connection(id)}
			sent := t.WallClock()
			raw, err := t.callNoting(ctx, id, []byte{call.Status})
			if err != nil {
				t.noteSilent(id)
				return // the node shows as not connected, or with its last report
			}
			if json.Unmarshal(raw, &r) != nil {
				return
			}
			if t.IsWitness(id) {
				r.DropUntrustedFields(id)
			}
			via.ahead = clockAhead(r.WallClock, sent, t.WallClock())
			t.storeReport(id, r, via)
			mu.Lock()
			fresh[id] = r
			mu.Unlock()
		})
	}
	asking.Wait()
	t.watchClocks()
	t.Gathered()
	return fresh
}

// GatherOnce returns a function that gathers the other nodes' reports on its first call and caches
// them.
func (t *Table) GatherOnce(ctx context.Context) func() map[uint64]status.Report {
	return sync.OnceValue(func() map[uint64]status.Report { return t.Gather(ctx) })
}

// PoolRequestTime is pool.Config.PeerTime.
func (t *Table) PoolRequestTime(ctx context.Context, poolName string) (longest time.Duration, ok bool) {
	for _, r := range t.Gather(ctx) {
		if p, has := status.FindPool(r.Pools, poolName); has && p.Unavailable == "" {
			longest, ok = max(longest, time.Duration(p.RequestMs)*time.Millisecond, r.PeakTimes[poolName]), true
		}
	}
	return longest, ok
}
