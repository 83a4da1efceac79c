package sim

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// tracedPage has the expected traces, each in a fenced block: ```trace NAME.
const tracedPage = "../DESIGN.md"

// In a trace all takes a fixed time, so that it is the same in each run.
const (
	tracedDelay = time.Millisecond     // of each message
	tracedSync  = 2 * time.Millisecond // of each write of a log
	tracedSlow  = 5 * time.Millisecond // the same of a node with a slower disk
)

func TestMain(m *testing.M) {
	flag.Bool("update", false, "rewrite the traces in "+tracedPage+", and "+digestsFile)
	// Simulated disks and messages are garbage at once. test/seeded sets GOGC=off, because a collection reorders goroutines.
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	// Two runs of TestMixed hold up to 4 GiB, and five times that would exhaust the machine's memory.
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(8 << 30)
	}
	os.Exit(m.Run())
}

// Goal: replica/DESIGN.md shows what nodes say to each other for one WRITE, and when the primary's process dies, as they really do; it
// changes only on purpose: go test ./replica/sim -run TestTrace -update
func TestTrace(t *testing.T) {
	t.Run("write", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			tr := newTrace(t)
			tr.slowDisk(3, tracedSlow)
			tr.beginAfterBeat()
			tr.write(1)
			time.Sleep(100 * time.Millisecond) // the secondaries hear that it is committed
			tr.end()
			tr.beginAfterBeat()
			tr.write(2)
			tr.end()
			tr.compare("write")
		})
	})
	t.Run("failover", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			tr := newTrace(t)
			tr.beginAfterBeat()
			tr.note(1, stepFirst, "its process dies")
			tr.c.Kill(1)
			time.Sleep(100 * time.Millisecond)
			tr.write(3)
			tr.end()
			tr.compare("failover")
		})
	})
}

// trace is what the nodes of a cluster do for one volume, whose primary is node 1.
type trace struct {
	t    *testing.T
	c    *Cluster
	vol  volume.ID
	file volume.Attr
	beat chan struct{} // capacity 1: the primary has sent heartbeats

	mu    sync.Mutex
	start time.Time // zero: nothing is noted
	steps []traceLine
	has   map[uint64]uint64 // by node: the last entry that it has said it has
	text  strings.Builder
}

// traceLine is one line. Those of one moment are sorted by node, for nothing gets from one to another in no time, and by order.
type traceLine struct {
	at    time.Duration
	node  uint64
	order int
	text  string
}

// What one node does in one moment, in this order.
const (
	stepFirst = iota // what happens to it
	stepSynced
	stepLeader
	stepApplied
	stepSent
	stepLast
)

// newTrace makes a cluster of three with a volume, at rest, whose log has 16 entries.
func newTrace(t *testing.T) *trace {
	tr := &trace{t: t, beat: make(chan struct{}, 1), has: map[uint64]uint64{}}
	tr.c = New(t, 1, 3, func(o *replica.Options) {
		var node uint64
		_, _ = fmt.Sscanf(o.Advertise, "node%d", &node)
		o.Applied = func(_ volume.ID, index uint64, _ volume.Kind, _ func(bool) ([32]byte, error)) {
			tr.note(node, stepApplied, "applies %d", index)
		}
		o.Log = slog.New(journal{tr: tr, node: node})
	})
	c := tr.c
	c.Net.SetDelay(tracedDelay)
	c.Net.Listen(listener{message: tr.message, call: tr.call, answer: tr.answer})
	tr.vol = c.Volume("vms")
	tr.file = c.create(tr.vol, "disk")
	c.Restart(1) // another node leads the cluster's own group: that one elects nobody meanwhile, and writes nothing to the logs
	if err := c.Node(1).Transfer(context.Background(), "vms", "node1"); err != nil {
		t.Fatal(err)
	}
	for {
		if p, _ := c.Node(1).Position(tr.vol); p.Applied >= 16 {
			break
		}
		tr.write(1)
	}
	for i, m := range c.nodes {
		tr.slowDisk(uint64(i+1), tracedSync)
		m.disk.OnOp(func(op, name string, off, n int64) error {
			if op == "sync" && strings.HasPrefix(name, "log/") {
				tr.note(uint64(i+1), stepSynced, "log synced")
			}
			return m.trouble.hook(op, name, off, n)
		})
	}
	time.Sleep(5 * time.Second)
	return tr
}

func (tr *trace) slowDisk(node uint64, sync time.Duration) {
	tr.c.nodes[node-1].trouble.set(func(t *trouble) { t.sync = sync })
}

// beginAfterBeat begins to note, 20 ms after a heartbeat of the primary.
func (tr *trace) beginAfterBeat() {
	select {
	case <-tr.beat:
	default:
	}
	<-tr.beat
	time.Sleep(20 * time.Millisecond)
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.start = time.Now()
}

// end writes down what was noted since.
func (tr *trace) end() {
	synctest.Wait()
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.start = time.Time{}
	slices.SortStableFunc(tr.steps, func(a, b traceLine) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.node, b.node), cmp.Compare(a.order, b.order), cmp.Compare(a.text, b.text))
	})
	if tr.text.Len() > 0 {
		tr.text.WriteByte('\n')
	}
	for _, s := range tr.steps {
		fmt.Fprintf(&tr.text, "%3d ms  n%d%s\n", s.at.Milliseconds(), s.node, s.text)
	}
	tr.steps = nil
}

// compare compares the trace with the one of that name on tracedPage.
func (tr *trace) compare(name string) {
	tr.t.Helper()
	raw, err := os.ReadFile(tracedPage)
	if err != nil {
		tr.t.Fatal(err)
	}
	before, rest, begins := strings.Cut(string(raw), "\n```trace "+name+"\n")
	want, after, ends := strings.Cut(rest, "```\n")
	if !begins || !ends {
		tr.t.Fatalf("%s has no block: trace %s", tracedPage, name)
	}
	got := tr.text.String()
	if got == want {
		return
	}
	if update := flag.Lookup("update"); update.Value.String() != "true" {
		tr.t.Errorf("%s: got\n%s\nwant\n%s", name, got, want)
	} else if err := os.WriteFile(tracedPage, []byte(before+"\n```trace "+name+"\n"+got+"```\n"+after), 0o644); err != nil {
		tr.t.Fatal(err)
	}
}

// note adds a line of one node.
func (tr *trace) note(node uint64, order int, format string, args ...any) {
	tr.add(node, order, "        "+fmt.Sprintf(format, args...))
}

// sent adds a line of what one node sends to another.
func (tr *trace) sent(from, to uint64, format string, args ...any) {
	tr.add(from, stepSent, fmt.Sprintf(" -> n%d  ", to)+fmt.Sprintf(format, args...))
}

func (tr *trace) add(node uint64, order int, text string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if !tr.start.IsZero() {
		tr.steps = append(tr.steps, traceLine{time.Since(tr.start), node, order, text})
	}
}

// write has a client of a node write 4 KiB.
func (tr *trace) write(node uint64) {
	tr.t.Helper()
	tr.note(node, stepFirst, "a client's WRITE of 4 KiB comes")
	res, err := tr.c.Do(node, tr.vol, writeOp(tr.file, 0, make([]byte, 4096)), 10*time.Second)
	if err != nil || res.Err != volume.OK {
		tr.t.Fatalf("write: %v, errno %d", err, res.Err)
	}
	tr.note(node, stepLast, "answers its client")
}

// message notes a Raft message. Heartbeats are left out.
func (tr *trace) message(from, to uint64, m transport.Message) {
	if m.Group != uint64(tr.vol) {
		return
	}
	r := m.Raft
	answer := func(yes, no string) {
		if r.GetReject() {
			yes = no
		}
		tr.sent(from, to, "%s", yes)
	}
	switch r.GetType() {
	case raftpb.MsgHeartbeat:
		select {
		case tr.beat <- struct{}{}:
		default:
		}
	case raftpb.MsgHeartbeatResp:
	case raftpb.MsgApp:
		for _, e := range r.GetEntries() {
			text := "a reference"
			if !isReference(e) {
				text = entryText(e.GetData())
			}
			tr.sent(from, to, "append %d (%s)", e.GetIndex(), text)
		}
		if len(r.GetEntries()) == 0 {
			tr.sent(from, to, "%d is committed", r.GetCommit())
		}
	case raftpb.MsgAppResp:
		if tr.saidSo(from, r.GetIndex()) {
			return
		}
		answer(fmt.Sprintf("has %d", r.GetIndex()), fmt.Sprintf("lacks %d", r.GetIndex()))
	case raftpb.MsgPreVote:
		tr.sent(from, to, "would you vote for me?")
	case raftpb.MsgPreVoteResp:
		answer("I would", "I would not")
	case raftpb.MsgVote:
		tr.sent(from, to, "vote for me")
	case raftpb.MsgVoteResp:
		answer("you have my vote", "you do not have my vote")
	default:
		tr.sent(from, to, "%v", r.GetType())
	}
}

// saidSo reports whether a node repeats that it has the entries up to index, as it does when it hears what is committed.
func (tr *trace) saidSo(node, index uint64) bool {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	before := tr.has[node]
	tr.has[node] = index
	return before == index
}

// entryText says what an entry of the volume's log is.
func entryText(data []byte) string {
	var op volume.Op
	switch {
	case len(data) == 0:
		return "a term begins"
	case op.Decode(data) == nil && op.Kind == volume.Write:
		return fmt.Sprintf("WRITE of %d KiB", len(op.Data)>>10)
	}
	return fmt.Sprintf("operation %d", op.Kind)
}

func (tr *trace) call(from, to uint64, request []byte) {
	if op := forwardedOperation(request); op != nil {
		tr.sent(from, to, "do this: %s", entryText(op))
	}
}

func (tr *trace) answer(from, to uint64, request, answer []byte) {
	if forwardedOperation(request) != nil && len(answer) > 0 && (answer[0] == statusDone || answer[0] == statusReferenced) {
		tr.sent(from, to, "it is done")
	}
}

// journal notes what a node's journal says of the others.
type journal struct {
	tr    *trace
	node  uint64
	attrs []slog.Attr
}

func (j journal) Enabled(context.Context, slog.Level) bool { return true }
func (j journal) WithGroup(string) slog.Handler            { return j }

func (j journal) WithAttrs(attrs []slog.Attr) slog.Handler {
	j.attrs = append(slices.Clip(j.attrs), attrs...)
	return j
}

func (j journal) Handle(_ context.Context, r slog.Record) error {
	said := map[string]string{}
	note := func(a slog.Attr) bool {
		said[a.Key] = a.Value.String()
		return true
	}
	for _, a := range j.attrs {
		note(a)
	}
	r.Attrs(note)
	other := strings.Replace(said["peer"]+said["primary"], "node", "n", 1)
	switch {
	case said["event"] == "peer-down":
		j.tr.note(j.node, stepFirst, "%s refuses connections: its process has gone", other)
	case said["event"] == "primary" && said["volume"] == "vms" && other == fmt.Sprintf("n%d", j.node):
		j.tr.note(j.node, stepLeader, "is the primary now")
	case said["event"] == "primary" && said["volume"] == "vms":
		j.tr.note(j.node, stepLeader, "learns that %s is the primary", other)
	}
	return nil
}
