package inflight

import (
	"runtime"
	"slices"
	"testing"
	"time"
)

type owner struct{ slot *Slot }

func newOwner(t *Table) *owner {
	o := &owner{}
	o.slot = NewSlot(t, o)
	return o
}

// Goal: old requests are counted by file, with the age of the oldest. Young and ended ones are not.
func TestTable_Waits(t *testing.T) {
	var table Table
	owners := []*owner{newOwner(&table), newOwner(&table), newOwner(&table), newOwner(&table)}
	now := time.Now()
	owners[0].slot.Begin(7, 5, now.Add(-time.Minute))
	owners[1].slot.Begin(7, 5, now.Add(-2*time.Second))
	owners[2].slot.Begin(7, 6, now.Add(-time.Millisecond))
	owners[3].slot.Begin(8, 5, now.Add(-time.Hour))
	owners[3].slot.End()
	if got := table.Waits(now, time.Second); !slices.Equal(got, []Wait{{7, 5, 2, time.Minute}}) {
		t.Errorf("got %+v", got)
	}
	runtime.KeepAlive(owners)
}

// Goal: a client that is told to retry waits from its first attempt until it is answered or stops.
func TestTable_Retry(t *testing.T) {
	var table Table
	start := time.Now()
	at := func(sec time.Duration) time.Time { return start.Add(sec * time.Second) }
	table.Retry(7, 5, at(0), at(2))
	table.Retry(7, 5, at(7), at(7))
	table.Retry(7, 6, at(7), at(7))
	table.Answered(7, 6)
	if got := table.Waits(at(9), time.Second); !slices.Equal(got, []Wait{{7, 5, 1, 9 * time.Second}}) {
		t.Errorf("while it retries: %+v", got)
	}
	if got := table.Waits(at(18), time.Second); len(got) != 0 {
		t.Errorf("after it has stopped: %+v", got)
	}
}

// Goal: the table does not grow when a pool drops its call objects.
func TestTable_DropsSlots(t *testing.T) {
	var table Table
	newOwner(&table).slot.Begin(7, 5, time.Now())
	for end := time.Now().Add(time.Minute); len(table.Waits(time.Now(), 0)) > 0; runtime.GC() {
		if time.Now().After(end) {
			t.Fatal("the slot outlives its owner")
		}
	}
}

func BenchmarkSlot(b *testing.B) {
	var table Table
	o, now := newOwner(&table), time.Now()
	b.ReportAllocs()
	for b.Loop() {
		o.slot.Begin(7, 5, now)
		table.Answered(7, 5)
		o.slot.End()
	}
}
