package merge

import (
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// busyImage is a volume with one merge of a top layer, which a guest keeps filling. A batch takes 10 ms.
type busyImage struct {
	guestBytes uint64        // per batch, unless it is throttled
	leadFor    time.Duration // after the start
	local      bool          // FreezeTop is allowed, and its layer is merged at once
	began      time.Time

	backlog, planned, operations uint64
	merged, isThrottled          bool
	freezes                      int
	allowed                      uint64
	throttledAfter               time.Duration // when writes were first slowed down; 0: never
}

func (v *busyImage) IsServing() bool         { return time.Since(v.began) < v.leadFor }
func (v *busyImage) MergesLocally() bool     { return v.local }
func (v *busyImage) GuestOperations() uint64 { return v.operations }

func (v *busyImage) Tasks() []volume.GCTask {
	if v.merged {
		return nil
	}
	return []volume.GCTask{{Layer: 2, Image: 1, Bytes: v.backlog}}
}

func (v *busyImage) Plan(_ volume.GCTask, _ int, bytes uint64) (ops []*volume.Op, blocked, ok bool) {
	v.planned = min(bytes, v.backlog)
	if v.merged = v.planned == 0; v.merged {
		return nil, false, true
	}
	return []*volume.Op{{}}, false, true
}

func (v *busyImage) Commit(ops []*volume.Op) (moved uint64, ok bool) {
	if ops[0].Kind == volume.FreezeTop { // the guest fills the next top meanwhile
		v.backlog, v.freezes = v.backlog/(4<<20)*v.guestBytes, v.freezes+1
		return 0, true
	}
	time.Sleep(10 * time.Millisecond)
	written := v.guestBytes
	if v.isThrottled {
		written = min(written, v.allowed)
	}
	v.backlog, v.operations = v.backlog-v.planned+written, v.operations+written
	return v.planned, true
}

func (v *busyImage) Allow(image volume.FileID, bytes int64) {
	v.isThrottled, v.allowed = image != 0, uint64(bytes)
	if bytes > 0 && v.throttledAfter == 0 {
		v.throttledAfter = time.Since(v.began)
	}
}

// A merge ends however much the guest writes. The guest is slowed down only as the last resort, and never
// after the run.
func TestRun(t *testing.T) {
	for name, c := range map[string]struct {
		image               busyImage
		finishes, throttles bool
	}{
		"an idle guest":                        {busyImage{leadFor: time.Hour}, true, false},
		"a guest that outruns the gentle pace": {busyImage{leadFor: time.Hour, guestBytes: 1 << 20}, true, false},
		"a guest that outruns the fast pace":   {busyImage{leadFor: time.Hour, guestBytes: 5 << 20}, true, true},
		"a guest beside local merges":          {busyImage{leadFor: time.Hour, guestBytes: 1 << 20, local: true}, true, false},
		"a guest that outruns local merges":    {busyImage{leadFor: time.Hour, guestBytes: 5 << 20, local: true}, true, true},
		"the leadership ends meanwhile":        {busyImage{leadFor: 9 * time.Second, guestBytes: 5 << 20}, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := &c.image
				v.began, v.backlog = time.Now(), 1<<30
				finished := Run(t.Context(), Config{Volume: v, Throttle: v, Clock: func() time.Duration { return time.Since(v.began) }})
				if finished != c.finishes || v.merged != c.finishes || v.isThrottled {
					t.Errorf("finished %t, merged %t, still throttled %t", finished, v.merged, v.isThrottled)
				}
				if (v.freezes > 0) != v.local || c.throttles && v.freezes > 1 {
					t.Errorf("the top was frozen %d times", v.freezes)
				}
				if (v.throttledAfter != 0) != c.throttles || c.throttles && v.throttledAfter < gcThrottleAfter*gcWindow {
					t.Errorf("the guest was throttled after %s", v.throttledAfter)
				}
			})
		})
	}
}
