package wal

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"trinas/replica/disk"

	"go.etcd.io/raft/v3/raftpb"
)

// model is the expected content of a log, which results from applying steps.
type model map[uint64]*modelGroup

type modelGroup struct {
	hard    hardState
	base    uint64 // of the last Reset
	last    uint64
	floor   uint64            // the highest index ever compacted; entries up to it are never truncated
	terms   map[uint64]uint64 // of every index since the base, compacted or not, and of the base
	data    map[uint64]string
	commits []uint64 // the last synced commit index, and all later ones
}

func (m model) clone() model {
	c := model{}
	for id, g := range m {
		d := *g
		d.terms, d.data = maps.Clone(g.terms), maps.Clone(g.data)
		c[id] = &d
	}
	return c
}

func (m model) group(id uint64) *modelGroup {
	if m[id] == nil {
		m[id] = &modelGroup{terms: map[uint64]uint64{0: 0}, data: map[uint64]string{}}
	}
	return m[id]
}

// step is a change that is atomic in a crash.
type step func(m model)

// crashRun is a series of runs of a log over one disk, each ended by a crash or a Close.
type crashRun struct {
	t     *testing.T
	seed  uint64
	rng   *rand.Rand
	mem   *disk.Mem
	now   model  // the state once all queued steps are done
	sure  model  // the state that the previous run left
	steps []step // of this run
	acked atomic.Int64
	term  uint64

	indexed int // the number of segments loaded from their indexes after crashes
}

var crashOptions = Options{SegmentBytes: 64 << 10, CacheBytes: 20 << 10}

var errKilled = errors.New("the process is killed")

// run opens the log and performs the given number of random actions. It crashes at disk operation
// number crashAt, or otherwise closes the log. It then reopens and verifies the log, and reports
// whether crashAt was reached.
//
// Some runs kill only the process. The machine then crashes after the verification, which must not
// lose anything that the reopened log has exposed.
func (c *crashRun) run(crashAt, things int) bool {
	ops, crashed, killed := atomic.Int64{}, atomic.Bool{}, c.rng.IntN(3) == 0
	c.steps, c.sure = nil, c.now.clone()
	c.acked.Store(0)
	c.mem.OnOp(func(op, name string, off, n int64) error {
		switch n := ops.Add(1); {
		case n < int64(crashAt):
		case killed:
			crashed.Store(true)
			return errKilled
		case n == int64(crashAt):
			crashed.Store(true)
			c.mem.Crash()
		}
		return nil
	})
	l, err := Open(c.mem.FS(), crashOptions, nil)
	if err == nil {
		for range things {
			c.something(l)
			if crashed.Load() {
				break
			}
		}
		if !crashed.Load() && c.rng.IntN(2) == 0 {
			c.wait(l)
		}
		err = l.Close()
	}
	if err != nil && !crashed.Load() {
		c.t.Fatalf("seed %d: %v", c.seed, err)
	}
	c.mem.OnOp(nil)
	reached := crashed.Load()
	if !reached && c.rng.IntN(2) == 0 {
		c.mem.Crash()
	}
	c.verify()
	if reached && killed {
		c.mem.Crash()
		c.steps, c.sure = nil, c.now.clone()
		c.acked.Store(0)
		c.verify()
	}
	return reached
}

// something queues one random action.
func (c *crashRun) something(l *Log) {
	id := c.rng.Uint64N(3) + 1
	if c.now[id] == nil && id == 3 && c.rng.IntN(4) > 0 {
		id = 1
	}
	g, m := l.Group(id), c.now.group(id)
	switch n := c.rng.IntN(100); {
	case n < 60:
		c.append(l, g, m)
	case n < 70:
		c.wait(l)
	case n < 85:
		c.wait(l)
		last, _ := g.LastIndex()
		if last = min(last, m.last); last > m.base { // a failed log may still hold entries that the model has truncated
			index := last - c.rng.Uint64N(min(4, last-m.base))
			if index > m.floor {
				m.floor = index
				c.steps = append(c.steps, func(m model) { m.group(id).floor = index })
				g.Compact(index)
			}
		}
	case n < 95: // the commit index alone, not synced
		hard := m.hard
		hard.commit = max(hard.commit, m.last)
		c.queue(l, Append{Group: g, HardState: hard.proto()}, setCommit(id, hard.commit, false))
	case n < 98:
		index, term := m.last+c.rng.Uint64N(50), c.term
		c.steps = append(c.steps, func(m model) { m.group(id).reset(index, term) })
		m.reset(index, term)
		g.Reset(index, term, c.done(len(c.steps)))
	case id == 3: // only group 3 is ever removed
		c.steps = append(c.steps, func(m model) { delete(m, id) })
		delete(c.now, id)
		g.Remove(nil)
		c.wait(l)
	}
}

func (g *modelGroup) reset(index, term uint64) {
	g.base, g.last, g.floor = index, index, index
	g.terms, g.data = map[uint64]uint64{index: term}, map[uint64]string{}
	g.hard.commit = max(g.hard.commit, index)
	g.commits = []uint64{g.hard.commit}
}

func (h hardState) proto() *raftpb.HardState {
	return &raftpb.HardState{Term: new(h.term), Vote: new(h.vote), Commit: new(h.commit)}
}

func setCommit(id, commit uint64, synced bool) step {
	return func(m model) {
		g := m.group(id)
		if synced {
			g.commits = nil
		} else if len(g.commits) == 0 {
			g.commits = []uint64{g.hard.commit}
		}
		g.hard.commit = commit
		g.commits = append(g.commits, commit)
	}
}

// append queues entries. Sometimes they replace existing entries, and sometimes a vote comes with
// them.
func (c *crashRun) append(l *Log, g *Group, m *modelGroup) {
	id := g.ID()
	from := m.last + 1
	if c.rng.IntN(5) == 0 {
		c.term++
		from -= c.rng.Uint64N(min(5, m.last-m.floor+1))
	}
	a := Append{Group: g, Sync: true}
	var steps []step
	hard := m.hard
	if c.rng.IntN(3) == 0 {
		hard.term, hard.vote = c.term, c.rng.Uint64N(4)
		steps = append(steps, func(m model) { m.group(id).hard.term, m.group(id).hard.vote = hard.term, hard.vote })
	}
	for i := range 1 + c.rng.Uint64N(4) {
		size := c.rng.IntN(3000)
		if c.rng.IntN(30) == 0 {
			size = 20 << 10
		}
		data := bytes.Repeat([]byte{byte(c.rng.Uint32()), byte(c.rng.Uint32())}, size/2)
		index, term := from+i, c.term
		a.Entries = append(a.Entries, &raftpb.Entry{Index: new(index), Term: new(term), Data: data})
		steps = append(steps, func(m model) {
			g := m.group(id)
			for i := index; i <= g.last; i++ {
				delete(g.terms, i)
				delete(g.data, i)
			}
			g.terms[index], g.data[index], g.last = term, string(data), index
		})
	}
	if hard != m.hard {
		a.HardState = hard.proto()
		steps = append(steps, setCommit(id, hard.commit, true))
	}
	c.queue(l, a, steps...)
}

func (c *crashRun) queue(l *Log, a Append, steps ...step) {
	for _, s := range steps {
		s(c.now)
	}
	c.steps = append(c.steps, steps...)
	a.Done = c.done(len(c.steps))
	a.Lend = c.rng.IntN(2) == 0
	l.Append(a)
	if a.Lend {
		l.WriteInline()
	}
}

// done returns a Done callback that marks the given number of steps as acknowledged.
func (c *crashRun) done(steps int) func(error) {
	return func(err error) {
		if err != nil {
			return
		}
		if before := c.acked.Swap(int64(steps)); before > int64(steps) {
			c.t.Errorf("seed %d: Done out of order", c.seed)
		}
	}
}

// wait returns when everything queued is answered.
func (c *crashRun) wait(l *Log) {
	answered := make(chan error, 1)
	l.Append(Append{Group: l.Group(1), Done: func(err error) { answered <- err }})
	<-answered
}

// verify reopens the log, and checks that its content equals the model after some prefix of the
// steps. That prefix must include all acknowledged steps.
func (c *crashRun) verify() {
	c.indexed += sameUnread(c.t, c.mem.FS(), crashOptions)
	l, err := Open(c.mem.FS(), crashOptions, nil)
	if err != nil {
		c.t.Fatalf("seed %d: open after the crash: %v", c.seed, err)
	}
	defer l.Close()
	acked, m := int(c.acked.Load()), c.sure
	for _, s := range c.steps[:acked] {
		s(m)
	}
	why := ""
	for n := acked; ; n++ {
		err := m.differs(l)
		if err == nil {
			break
		}
		why += fmt.Sprintf("\nafter %d steps: %v", n, err)
		if n == len(c.steps) {
			c.t.Fatalf("seed %d: %d of %d steps acknowledged, but the log is none of what may be left: %s",
				c.seed, acked, len(c.steps), why)
		}
		c.steps[n](m)
	}
	for id, g := range m { // continue from the recovered state
		h := l.Group(id).HardState()
		g.hard = hardState{h.GetTerm(), h.GetVote(), h.GetCommit()}
		g.commits = nil
	}
	c.now = m
}

// sameUnread checks that replaying a log gives the same state with and without its segments'
// indexes. It returns the number of segments that were loaded from their indexes.
func sameUnread(t *testing.T, files disk.FS, opt Options) int {
	t.Helper()
	read := func(whole bool) *Log {
		l := newLog(files, opt, slog.New(slog.DiscardHandler))
		r := replay{log: l, whole: whole}
		must(t, errors.Join(l.openSegments(), r.run(), l.checkGroups(), l.closeFiles()))
		return l
	}
	l, want := read(false), read(true)
	if l.oldest != want.oldest || l.tail != want.tail || l.w.frame != want.w.frame || l.w.last != want.w.last ||
		len(l.groups) != len(want.groups) {
		t.Fatalf("with its segments' indexes the log is %d to %d, frame %d at %d, %d groups; without, %d to %d, %d at %d, %d",
			l.oldest, l.tail, l.w.frame, l.w.last, len(l.groups),
			want.oldest, want.tail, want.w.frame, want.w.last, len(want.groups))
	}
	for id, w := range want.groups {
		g := l.groups[id]
		if g == nil || g.hard != w.hard || g.base != w.base || g.baseTerm != w.baseTerm || g.bytes != w.bytes ||
			g.first != w.first || !slices.Equal(g.refs, w.refs) {
			t.Fatalf("with its segments' indexes group %d is\n%+v\nand without\n%+v", id, g, w)
		}
	}
	return l.indexed
}

// differs describes a difference between the log and the model, or returns nil.
func (m model) differs(l *Log) error {
	for _, id := range l.Groups() {
		g := l.Group(id)
		if last, _ := g.LastIndex(); m[id] == nil && (last > 0 || g.HardState() != nil) {
			return fmt.Errorf("group %d has last index %d and hard state %v, want no such group", id, last, g.HardState())
		}
	}
	for id, want := range m {
		g := l.Group(id)
		first, _ := g.FirstIndex()
		last, _ := g.LastIndex()
		if last != want.last || first <= want.base || first-1 > max(want.floor, want.base) {
			return fmt.Errorf("group %d holds %d to %d, want %d to %d, base at most %d",
				id, first, last, want.base+1, want.last, want.floor)
		}
		h := g.HardState()
		if h.GetTerm() != want.hard.term || h.GetVote() != want.hard.vote {
			return fmt.Errorf("group %d has hard state %v, want %+v", id, h, want.hard)
		}
		if ok := h.GetCommit() == want.hard.commit; !ok {
			for _, commit := range want.commits {
				ok = ok || commit == h.GetCommit()
			}
			if !ok {
				return fmt.Errorf("group %d has commit %d, want one of %v", id, h.GetCommit(), want.commits)
			}
		}
		for i := first - 1; i <= last; i++ {
			if term, err := g.Term(i); err != nil || term != want.terms[i] {
				return fmt.Errorf("term of %d in group %d: %d %v, want %d", i, id, term, err, want.terms[i])
			}
		}
		if first > last {
			continue
		}
		entries, err := g.Entries(first, last+1, 1<<40)
		if err != nil || uint64(len(entries)) != last+1-first {
			return fmt.Errorf("entries of group %d: %d, %v", id, len(entries), err)
		}
		for _, e := range entries {
			if string(e.Data) != want.data[e.GetIndex()] || e.GetTerm() != want.terms[e.GetIndex()] {
				return fmt.Errorf("entry %d of group %d differs", e.GetIndex(), id)
			}
		}
	}
	return nil
}

// Goal: a model never matches a log with an additional group. Otherwise verify misses a removed group
// that has come back, or continues from too short a prefix of the steps.
func TestModel_NoticesUnknownGroup(t *testing.T) {
	for name, a := range map[string]Append{
		"only entries":      {Entries: entries(1, 4, 1, 10)},
		"only a hard state": {HardState: hardState{term: 1}.proto()},
	} {
		l := open(t, disk.NewMem(1).FS(), crashOptions)
		a.Group, a.Sync = l.Group(3), true
		must(t, model{}.differs(l)) // an empty group is the same as none
		must(t, do(l, a))
		if (model{}).differs(l) == nil {
			t.Errorf("an empty model matches a log whose group has %s", name)
		}
	}
}

func newCrashRun(t *testing.T, seed uint64) *crashRun {
	mem := disk.NewMem(seed)
	mem.SetZFSReplay(seed%4 == 3)
	mem.SetCopyOnWrite(seed%4 == 3)
	return &crashRun{
		t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 1)), mem: mem, now: model{}, term: 1,
	}
}

// Goal: all acknowledged changes survive any crash, and unacknowledged ones are lost only from the
// end. Method: random work over several runs on one disk, each of which crashes at a random disk
// operation.
func TestLog_CrashAtRandom(t *testing.T) {
	seeds := uint64(150)
	if testing.Short() {
		seeds = 20
	}
	indexed := 0
	for seed := range seeds {
		c := newCrashRun(t, seed)
		for range 6 {
			c.run(1+c.rng.IntN(120), 60)
		}
		indexed += c.indexed
	}
	if indexed < int(seeds) {
		t.Errorf("only %d segments were not read", indexed)
	}
}

// Goal: as in TestLog_CrashAtRandom. Method: a crash before each disk operation in turn, both in a
// log's first run and in a later run with recycled segments.
func TestLog_CrashAtEachOperation(t *testing.T) {
	for at, reached := 1, true; reached; at++ {
		reached = newCrashRun(t, 7).run(at, 25)
	}
	for at, reached := 1, true; reached; at++ {
		c := newCrashRun(t, 8)
		c.run(1<<30, 80)
		reached = c.run(at, 25)
	}
}
