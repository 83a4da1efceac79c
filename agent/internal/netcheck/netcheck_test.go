package netcheck

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/check"
	"trinas/agent/config"
	"trinas/replica"
	"trinas/replica/group"
)

// wire is a link with one queue and a fixed rate, in virtual time.
type wire struct {
	bitsPerSecond float64
	roundTrip     time.Duration

	mu           sync.Mutex
	idleAt       time.Time
	longestQueue time.Duration
	bytes        int
}

func (w *wire) ping(_ context.Context, padding []byte) error {
	w.mu.Lock()
	queue := max(time.Until(w.idleAt), 0) + time.Duration(8e9*float64(len(padding))/w.bitsPerSecond)
	w.idleAt, w.longestQueue, w.bytes = time.Now().Add(queue), max(w.longestQueue, queue), w.bytes+len(padding)
	w.mu.Unlock()
	time.Sleep(queue + w.roundTrip)
	return nil
}

// Goal: on links of all speeds, the measurement is right, keeps the queue short for the heartbeats,
// and stays within its bounds.
func TestBandwidth(t *testing.T) {
	const lan, ms = 200 * time.Microsecond, time.Millisecond
	for _, tt := range []struct {
		bitsPerSecond       float64
		roundTrip, maxQueue time.Duration
	}{{1e6, lan, 35 * ms}, {100e6, lan, 12 * ms}, {1e9, lan, 12 * ms}, {25e9, lan, 12 * ms}, {1e9, 5 * ms, 25 * ms}, {20e6, 50 * ms, 110 * ms}} {
		synctest.Test(t, func(t *testing.T) {
			w := &wire{bitsPerSecond: tt.bitsPerSecond, roundTrip: tt.roundTrip}
			began := time.Now()
			idle, _ := roundTrip(t.Context(), w.ping)
			rate, err := bandwidth(t.Context(), w.ping, idle)
			if share := 8 * float64(rate) / tt.bitsPerSecond; err != nil || idle != tt.roundTrip || share < 0.9 || share > 1 {
				t.Errorf("%v: %s and %.2f of the rate: %v", tt, idle, share, err)
			}
			if w.longestQueue > tt.maxQueue || w.bytes > 512<<20 || time.Since(began) > quietTime+2*time.Second+250*tt.roundTrip {
				t.Errorf("%v: a queue of %s, %d bytes, %s", tt, w.longestQueue, w.bytes, time.Since(began))
			}
		})
	}
}

// Goal: measurements in a row do not make the link monitor move the traffic to a fallback link.
// Method: look at the queue as often as the monitor sends a large probe. It needs five slow ones.
func TestBandwidth_InARow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &wire{bitsPerSecond: 100e6, roundTrip: 200 * time.Microsecond}
		failures := make(chan error, 1)
		go func() {
			var err error
			for i := 0; i < 20 && err == nil; i++ {
				_, err = bandwidth(t.Context(), w.ping, w.roundTrip)
			}
			failures <- err
		}()
		delayed, most := 0, 0
		for len(failures) == 0 {
			time.Sleep(2 * group.RestBeat * time.Duration(config.Default().Raft.Heartbeat))
			w.mu.Lock()
			if delayed++; time.Until(w.idleAt) <= 0 {
				delayed = 0
			}
			w.mu.Unlock()
			most = max(most, delayed)
		}
		if err := <-failures; err != nil || most == 0 || most > 2 {
			t.Errorf("%d probes in a row were delayed: %v", most, err)
		}
	})
}

// Goal: delays that come from a busy machine are not taken for a saturated link.
func TestBandwidth_BusyMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &wire{bitsPerSecond: 1e9, roundTrip: 200 * time.Microsecond}
		began := time.Now()
		stalling := func(ctx context.Context, padding []byte) error {
			// The machine stalls for the first 7 of every 14 ms.
			time.Sleep(7*time.Millisecond - time.Since(began)%(14*time.Millisecond))
			return w.ping(ctx, padding)
		}
		if rate, err := bandwidth(t.Context(), stalling, w.roundTrip); err != nil || 8*float64(rate) < 0.9*w.bitsPerSecond {
			t.Errorf("%d bytes per second: %v", rate, err)
		}
	})
}

// fakeNode has one peer, n2, whose links are on the loopback.
type fakeNode struct {
	peer replica.NodeStatus
	ping func(address string, padding []byte) error
}

func (n fakeNode) Known() replica.Status {
	self := replica.NodeStatus{ID: 1, Name: "n1"}
	n.peer.ID, n.peer.Name, n.peer.Address = 2, "n2", preferred
	return replica.Status{Node: self, Nodes: []replica.NodeStatus{self, n.peer}}
}

func (n fakeNode) Ping(_ context.Context, _ uint64, address string, padding []byte) error {
	return n.ping(address, padding)
}

const preferred, fallback = "127.0.0.1:9", "127.0.0.2:9"

// Goal: only the preferred link between data nodes is loaded, and only while it carries the traffic.
func TestMeasure_LoadsOnlyThePreferredLink(t *testing.T) {
	errLoaded := errors.New("loaded")
	links := func(first, second replica.LinkStatus) *[]replica.LinkStatus {
		first.Address, second.Address, second.Fallback = preferred, fallback, true
		return &[]replica.LinkStatus{first, second}
	}
	used, spare := replica.LinkStatus{State: "good", InUse: true}, replica.LinkStatus{State: "good"}
	for name, tt := range map[string]struct {
		peer   replica.NodeStatus
		loaded bool
	}{
		"healthy":        {replica.NodeStatus{Links: links(used, spare)}, true},
		"older agent":    {replica.NodeStatus{Connected: true}, true},
		"older and down": {replica.NodeStatus{}, false},
		"witness":        {replica.NodeStatus{Links: links(used, spare), Witness: true}, false},
		"on fallback":    {replica.NodeStatus{Links: links(spare, used)}, false},
		"wrong MTU":      {replica.NodeStatus{Links: links(replica.LinkStatus{State: stateLosesLarge, InUse: true}, spare)}, false},
	} {
		node := fakeNode{tt.peer, func(_ string, padding []byte) error {
			if len(padding) > 0 {
				return errLoaded
			}
			return nil
		}}
		got, err := new(Meter).Measure(t.Context(), node, "n2")
		if err != nil || len(got) != max(len(tt.peer.LinkList()), 1) {
			t.Fatalf("%s: %+v, %v", name, got, err)
		}
		for _, l := range got {
			if (l.Error == errLoaded.Error()) != (tt.loaded && !l.Fallback) || l.BytesPerSecond != 0 || (l.RoundTrip == 0) != l.isDown() {
				t.Errorf("%s: %+v", name, l)
			}
		}
	}
}

// Goal: a node refuses an unknown peer, and a second measurement during the first.
func TestMeasure_Refusals(t *testing.T) {
	var m Meter
	var node fakeNode
	node = fakeNode{replica.NodeStatus{Connected: true}, func(string, []byte) error {
		_, err := m.Measure(t.Context(), node, "n2")
		return err
	}}
	if got, err := m.Measure(t.Context(), node, "n2"); err != nil || !strings.Contains(got[0].Error, "busy") {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := m.Measure(t.Context(), node, "n1"); err == nil {
		t.Error("it has measured the link to itself")
	}
}

func TestJudge(t *testing.T) {
	for _, tt := range []struct {
		change func(*Link)
		level  check.Level
		want   string
	}{
		{func(*Link) {}, check.OK, "good for ordinary guests"},
		{func(l *Link) { l.BytesPerSecond = 1.1e9 }, check.OK, "good, also for guests that write a lot"},
		{func(l *Link) { l.PathMTU = 0 }, check.OK, "good for ordinary guests; MTU not measured"},
		{func(l *Link) { l.Witness, l.RoundTrip = true, 50*time.Millisecond }, check.OK, "good for a witness"},
		{func(l *Link) { l.Fallback, l.InUse = true, false }, check.OK, "works as a fallback"},
		{func(l *Link) { l.Fallback, l.InUse, l.Witness, l.State = true, false, true, stateDown }, check.OK, "down, but a witness"},
		{func(l *Link) { l.Fallback, l.InUse, l.State = true, false, stateDown }, check.Warning, "n2 is unreachable"},
		{func(l *Link) { l.Fallback = true }, check.Warning, "this fallback link is in use"},
		{func(l *Link) { l.InUse, l.State = false, "slow" }, check.Warning, "the traffic avoids this link, which is slow"},
		{func(l *Link) { l.RoundTrip = 6 * time.Millisecond }, check.Warning, "high latency"},
		{func(l *Link) { l.BytesPerSecond = 11e6 }, check.Warning, "well below 1 Gbit/s"},
		{func(l *Link) { l.LocalMTU, l.BytesPerSecond = 9000, 11e6 }, check.Error, "packets above 1500 bytes are lost, and n1 sends up to 9000; well"},
		{func(l *Link) { l.State = stateLosesLarge }, check.Error, "large packets are lost"},
		{func(l *Link) { l.Error = "timeout" }, check.Error, "the measurement failed: timeout"},
	} {
		l := Link{From: "n1", To: "n2", InUse: true, State: "good", RoundTrip: 200 * time.Microsecond, BytesPerSecond: 116e6, LocalMTU: 1500, PathMTU: 1500}
		tt.change(&l)
		if j := Judge(l); j.Level != tt.level || !strings.HasPrefix(j.Judgement, tt.want) || (j.Do == "") != (j.Level == check.OK) {
			t.Errorf("%+v, want %s and %q", j, tt.level, tt.want)
		}
	}
}
