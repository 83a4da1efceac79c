package volume

import (
	"bytes"
	"context"
	"errors"
	"math"
	"testing"

	"trinas/replica/disk"
)

// Goal: only an index that was requested after a resync makes a replica consistent, and only then does its mark go; also if the resync has failed.
func TestConsistent_AfterResync(t *testing.T) {
	for _, failure := range []error{nil, errors.New("the source is gone")} {
		source, _ := layered(t)
		v := newRig(t, disk.NewMem(2).FS()).v
		image, _, err := source.v.EncodeTable()
		if err != nil {
			t.Fatal(err)
		}
		before := v.BeginSettle()
		var during func(uint64) bool
		err = v.Restore(t.Context(), image, func(_ context.Context, id FileID, off uint64, p []byte) error {
			during = v.BeginSettle()
			v.MarkConsistent(0)
			return errors.Join(failure, source.v.ReadObject(id, off, p))
		}, func(uint64, uint64) {})
		if !errors.Is(err, failure) {
			t.Fatal(err)
		}
		expect := func(when string, want bool) {
			t.Helper()
			err := v.FinishResync(t.Context())
			if unfinished, err2 := v.Unfinished(); err != nil || err2 != nil || v.Consistent() != want || unfinished == want {
				t.Errorf("failure %v, %s: consistent %t, unfinished %t, %v, %v", failure, when, v.Consistent(), unfinished, err, err2)
			}
		}
		if before(0) || during(0) {
			t.Error("an old answer was accepted")
		}
		expect("after old answers", false)
		if _, err := v.RepairFrom(ExtentAt{ID: 2}, make([]byte, ExtentBytes), math.MaxUint64); !errors.Is(err, ErrUnsettled) {
			t.Errorf("a repair of blocks: %v", err)
		}
		applied, term := v.Applied()
		v.BeginSettle()(applied + 1)
		expect("before the log has arrived", false)
		if _, err := v.Apply(applied+1, term, nil); err != nil {
			t.Fatal(err)
		}
		expect("after it", true)
	}
}

// Goal: a partial write that was prepared before a rollback is refused also after the new top has been merged into an older layer.
func TestWrite_StaleAfterMerge(t *testing.T) {
	r, f := layered(t)
	r.must(on(f, Write).data(4096, bytes.Repeat([]byte("good"), 1024)))
	r.must(snap(Snapshot, "good", f))
	r.must(on(f, Write).data(0, bytes.Repeat([]byte("bad "), 1024)))
	r.must(snap(Snapshot, "bad", f))
	op := on(f, Write).data(0, []byte("late"))
	if changed, err := r.v.Prepare(&op); !changed || err != nil {
		t.Fatalf("nothing to prepare: %v", err)
	}
	r.must(snap(Rollback, "good", f))
	r.must(snap(DeleteSnapshot, "bad", f))
	r.must(snap(DeleteSnapshot, "good", f))
	for {
		step, err := r.v.NextGCStep()
		if err != nil {
			t.Fatal(err)
		}
		if step == nil {
			break
		}
		r.do(*step)
	}
	if depth := r.v.table.inodes[f.File].top.depth(); depth != 2 {
		t.Fatalf("%d layers are left", depth)
	}
	if res := r.do(op); res.Err != EUNPREPARED {
		t.Errorf("errno %d, and the file begins with %q", res.Err, r.text(f, 0, 12))
	}
}
