package volume

import (
	"testing"
)

// TestTimes: which of the three times an operation moves, and weak cache consistency data.
func TestTimes(t *testing.T) {
	w := newWorld(t)
	const atime, mtime, ctime = 1, 2, 4
	moved := func(before, after Attr) (got int) {
		if before.Atime != after.Atime {
			got |= atime
		}
		if before.Mtime != after.Mtime {
			got |= mtime
		}
		if before.Ctime != after.Ctime {
			got |= ctime
		}
		return got
	}
	for _, c := range []struct {
		name      string
		op        Op
		obj, pub  int
		obj2, tmp int // w.exec and w.tmp
	}{
		{"write", on(w.file, Write).data(0, []byte("x")), mtime | ctime, 0, 0, 0},
		{"write nothing", on(w.file, Write), 0, 0, 0, 0},
		{"chmod", on(w.file, SetAttr).set(mode(0o600)), ctime, 0, 0, 0},
		{"nothing set", on(w.file, SetAttr), 0, 0, 0, 0},
		{"touch", on(w.file, SetAttr).set(SetAttrs{AtimeHow: TimeServer, MtimeHow: TimeServer}), atime | mtime | ctime, 0, 0, 0},
		{"atime", on(w.file, SetAttr).set(SetAttrs{AtimeHow: TimeClient, Atime: 5}), atime | ctime, 0, 0, 0},
		{"truncate to the same", on(w.file, SetAttr).set(SetAttrs{Size: new(uint64(1))}), mtime | ctime, 0, 0, 0},
		{"create", in(w.pub, Create, "new"), 0, mtime | ctime, 0, 0},
		{"create again", in(w.pub, Create, "new"), 0, 0, 0, 0},
		{"link", on(w.exec, Link).to(w.tmp, "exec"), 0, 0, ctime, mtime | ctime},
		{"rename", in(w.pub, Rename, "file").to(w.tmp, "file"), ctime, mtime | ctime, 0, mtime | ctime},
		{"remove", in(w.pub, Remove, "exec"), 0, mtime | ctime, ctime, 0},
		{"clock that went back", func() Op {
			op := on(w.file, Write).data(0, []byte("y"))
			op.Time = 1
			return op
		}(), mtime | ctime, 0, 0, 0},
	} {
		was := []Attr{w.attr(w.file), w.attr(w.pub), w.attr(w.exec), w.attr(w.tmp)}
		r := w.do(c.op)
		if r.Err != OK {
			t.Fatalf("%s: errno %d", c.name, r.Err)
		}
		for i, want := range []int{c.obj, c.pub, c.obj2, c.tmp} {
			is := w.attr(was[i])
			if got := moved(was[i], is); got != want {
				t.Errorf("%s: file %d moved times %b, want %b", c.name, i, got, want)
			}
			if is.Ctime < was[i].Ctime {
				t.Errorf("%s: the ctime of file %d went back", c.name, i)
			}
			for _, change := range []WCC{r.Obj, r.Dir, r.Dir2} {
				if change.After.File == is.File && (change.After != is ||
					change.HasBefore && change.BeforeCtime != was[i].Ctime) {
					t.Errorf("%s: wcc %+v, file %+v", c.name, change, is)
				}
			}
		}
	}
	before := w.attr(w.pub)
	w.ask(on(w.pub, ReadDir))
	w.ask(in(w.pub, Lookup, "new"))
	if moved(before, w.attr(w.pub)) != 0 {
		t.Error("a query moved a time")
	}
}

// Goal: after a clock that was ahead by a day, mtime says the time, and ctime continues growing, since clients' caches go by it.
// Entries of the first release give what that release gave: replicas of both must agree.
func TestTimes_ClockWasAhead(t *testing.T) {
	const day = 86400e9
	for _, exact := range []bool{true, false} {
		w := newWorld(t)
		files := []Attr{w.file, w.pub}
		for _, op := range []Op{on(w.file, Write).data(0, []byte("ahead")), in(w.pub, MkDir, "ahead")} {
			op.Time = w.now + day
			w.do(op)
		}
		for i, op := range []Op{
			on(w.file, Write).data(0, []byte("x")),
			on(w.file, Write).data(0, []byte("y")),
			on(w.file, SetAttr).set(SetAttrs{Size: new(uint64(3))}),
			on(w.file, SetAttr).set(SetAttrs{AtimeHow: TimeServer, MtimeHow: TimeServer}),
			in(w.pub, Create, "file").set(SetAttrs{Size: new(uint64(0))}),
			in(w.pub, Create, "new"),
			in(w.pub, Remove, "new"),
			in(w.pub, Rename, "file").to(w.pub, "renamed"),
		} {
			before := []Attr{w.attr(files[0]), w.attr(files[1])}
			op.exact, op.Time = exact, w.now // twice the same: within a tick of the clock
			w.now -= 1e9
			w.must(op)
			for j, f := range files {
				a, want := w.attr(f), op.Time
				if a.Ctime == before[j].Ctime {
					continue
				}
				if !exact {
					want = before[j].Ctime + 1
				}
				renamed := op.Kind == Rename && j == 0
				if a.Ctime != before[j].Ctime+1 || a.Mtime != want && !renamed {
					t.Errorf("exact %t, operation %d: times of file %d %+v, before %+v", exact, i, j, a, before[j])
				}
				if op.Set.AtimeHow == TimeServer && a.Atime != want {
					t.Errorf("exact %t, operation %d: atime %d, want %d", exact, i, a.Atime, want)
				}
			}
			if w.attr(files[0]) == before[0] && w.attr(files[1]) == before[1] {
				t.Errorf("exact %t, operation %d changed no time", exact, i)
			}
		}
		if newest := w.v.Newest(); newest < w.attr(w.pub).Ctime || newest > w.now+2*day {
			t.Errorf("newest ctime %d, that of a folder is %d", newest, w.attr(w.pub).Ctime)
		}
		fs := w.v.fs
		w.checkpoint()
		w.open(fs, Options{})
		if w.v.Newest() < w.attr(w.pub).Ctime {
			t.Error("the newest ctime is forgotten by a restart")
		}
	}
}
