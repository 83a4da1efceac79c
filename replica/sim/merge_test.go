package sim

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

// mergesAreDone needs the primary's report, which alone sets Verify. Without that report, as during a handover,
// a status shows no backlog either.
func mergesAreDone(v replica.VolumeStatus) bool { return v.Verify != nil && v.Merges == nil }

// Goal: merges finish under a guest that writes as fast as it can, and hold up no other image's merge.
// The status shows the backlog until then. Method: after a snapshot of three images, one is
// overwritten once, one gets a second snapshot, and one is written to all the time, in more extents
// than one batch takes. Then the first snapshot is deleted.
func TestMerge_UnderWritingGuest(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const extents, writers = 1024, 64
		c := New(t, 38, 3, func(o *replica.Options) { o.SegmentBytes = 8 * mib })
		vol, ctx := c.Volume("v"), t.Context()
		c.Transfer(vol, 1)
		for id := range uint64(3) {
			c.slowDisk(id+1, 40*time.Millisecond)
		}
		names := []string{"busy", "idle", "frozen"}
		write := func(f volume.Attr, extent int, content []byte) {
			if res, err := c.Do(1, vol, writeOp(f, uint64(extent)*mib, content[:blockBytes]), time.Minute); err != nil || res.Err != volume.OK {
				t.Errorf("write: errno %d, %v", res.Err, err)
			}
		}
		var files []volume.Attr
		for _, name := range names {
			files = append(files, c.create(vol, name))
			write(files[len(files)-1], 0, pattern(0))
		}
		c.must(c.Node(1).TakeSnapshot(ctx, "v", "s", names))
		for extent := range 70 {
			write(files[1], extent, pattern(1))
			write(files[2], extent, pattern(1))
		}
		c.must(c.Node(1).TakeSnapshot(ctx, "v", "kept", names[2:]))

		var guests sync.WaitGroup
		var done atomic.Bool
		last := make([]int, extents)
		for writer := range writers {
			guests.Go(func() {
				for n := writer; !done.Load(); n += writers {
					last[n%extents] = n
					write(files[0], n%extents, pattern(n))
				}
			})
		}
		stop := func() { done.Store(true); guests.Wait() }
		defer stop()
		time.Sleep(2 * time.Second)
		c.must(c.Node(1).DeleteSnapshot(ctx, "v", "s", names))
		if m := c.status(1).Volumes[0].Merges; m == nil || m.Layers != 3 || m.Bytes != (extents+140)*blockBytes {
			t.Errorf("the backlog is %+v", m)
		}
		for end := time.Now().Add(90 * time.Second); !mergesAreDone(c.status(1).Volumes[0]); time.Sleep(time.Second) {
			if time.Now().After(end) {
				t.Fatalf("the merges do not end: %+v", c.status(1).Volumes[0].Merges)
			}
		}
		stop()
		for extent, n := range last {
			if res, err := c.Do(1, vol, readOp(files[0], uint64(extent)*mib, blockBytes), time.Minute); err != nil || !bytes.Equal(res.Data, pattern(n)[:blockBytes]) {
				t.Fatalf("extent %d is not what was written last: errno %d, %v", extent, res.Err, err)
			}
		}
	})
}

// Goal: merges bypass the log, unless any one replica has Options.LogAll. That makes the way back to
// release 0.3.0 safe. Method: the growth of a third node's log.
func TestMerge_LogAll(t *testing.T) {
	t.Parallel()
	for name, node := range map[string]uint64{"nowhere": 0, "on the primary": 1, "on a secondary": 3} {
		t.Run(name, func(t *testing.T) {
			withRestored(t, func(t *testing.T, r restored) {
				if node != 0 {
					r.Crash(node)
					r.nodes[node-1].opt.LogAll = true
					r.Start(node)
					r.waitUpToDate(r.vol)
					r.Transfer(r.vol, 1)
					r.gather()
				}
				files := []string{"f"}
				r.must(r.Node(1).TakeSnapshot(t.Context(), "v", "deleted", files))
				r.writes(1, 0, 12, 2)
				r.must(r.Node(1).TakeSnapshot(t.Context(), "v", "kept", files))
				time.Sleep(time.Second)
				before := r.Node(2).Known().Log.Bytes
				r.must(r.Node(1).DeleteSnapshot(t.Context(), "v", "deleted", files))
				r.wait("the merge", func() bool { return mergesAreDone(r.status(1).Volumes[0]) })
				if grown := r.Node(2).Known().Log.Bytes - before; grown > 4*mib != (node != 0) { // it grows by whole segments
					t.Errorf("the log has grown by %d KiB", grown>>10)
				}
				r.whole(2)
			})
		})
	}
}
