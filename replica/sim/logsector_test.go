package sim

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

// makeLoggedUnreadable puts a bad sector into the data of a write in a node's log.
func (r tailRun) makeLoggedUnreadable(node uint64, data []byte) {
	r.t.Helper()
	d := r.nodes[node-1].disk
	for _, name := range r.fileNames(node, replica.LogDir, ".wal") {
		b, _ := disk.ReadFile(d.FS(), name) // the segment may have been recycled meanwhile
		if at := bytes.Index(b, data); at >= 0 {
			r.must(d.MakeUnreadable(name, int64(at+len(data)/2)))
			return
		}
	}
	r.t.Fatalf("the log of node %d lacks the write", node)
}

// mustHeal checks that the replicas become equal, that none has failed, and that the bad sector goes.
func (r tailRun) mustHeal(node uint64) {
	r.t.Helper()
	r.sameEverywhere(r.vol)
	r.wait("the removal of the bad sector", func() bool {
		return !slices.ContainsFunc(r.nodes[node-1].disk.Unreadable(), func(s disk.Sector) bool { return strings.HasPrefix(s.Path, "log/") })
	})
	if r.events.has("replica-failed") {
		r.t.Error("a replica has left service")
	}
}

func logEverything(o *replica.Options) { o.LogAll = true }

// Goal: a primary that cannot read an entry for a lagging secondary stays in service. The secondary gets
// a resync, and the segment is disposed of. Method: the third node is down, so no other primary exists.
func TestLogSector_LaggingSecondary(t *testing.T) {
	withTailRun(t, 3, func(r tailRun) {
		r.Crash(3)
		r.writeSlots(1, r.vol, r.f, 32, 0)
		r.makeLoggedUnreadable(1, pattern(5))
		r.Crash(2)
		r.Start(3)
		r.writeSlots(1, r.vol, r.f, 1, 100)
		r.Start(2)
		r.mustHeal(1)
		r.wait("the count of the error", func() bool { return r.status(1).Node.ReadErrors == 1 })
	}, smallCache, logEverything)
}

// Goal: the same for an entry that a resync in progress asks for.
func TestLogSector_DuringResync(t *testing.T) {
	withTailRun(t, 3, func(r tailRun) {
		r.Crash(3)
		r.writeSlots(1, r.vol, r.f, 32, 0)
		r.makeLoggedUnreadable(1, pattern(5))
		r.Start(3)
		r.wait("the resync", func() bool { return r.events.has("resync-begin") })
		r.wait("the first repair", func() bool { return r.events.has("file-repaired") })
		if r.events.has("resync-end") {
			r.t.Fatal("the resync has ended too early for this test")
		}
		r.Pause(3)
		r.writeSlots(1, r.vol, r.f, 8, 100)
		r.makeLoggedUnreadable(1, pattern(101))
		r.Resume(3)
		r.mustHeal(1)
	}, smallCache, logEverything, func(o *replica.Options) { o.ResyncBytesPerSecond = 128 << 10 })
}

// Goal: the cluster group's primary sends its state if it cannot read its log.
func TestLogSector_ClusterGroup(t *testing.T) {
	withTailRun(t, 3, func(r tailRun) {
		ctx := context.Background()
		r.Net.Isolate(3)
		for range 20 {
			r.token()
		}
		for _, m := range r.nodes[:2] { // one of them leads the cluster's group
			m.trouble.set(func(t *trouble) { t.read = "log/" })
		}
		r.Net.Rejoin(3)
		time.Sleep(3 * time.Second)
		for id := uint64(1); id <= 3; id++ {
			_, err := r.Node(id).NewToken(ctx, "")
			r.must(err)
		}
	}, func(o *replica.Options) { o.LogCacheBytes = 2 << 10 })
}

// Goal: after a crash, bad sectors in a checkpointed entry of the newest segment and in its unused space
// cost nothing.
func TestLogSector_AtStart(t *testing.T) {
	withTailRun(t, 3, func(r tailRun) {
		r.writeSlots(1, r.vol, r.f, 4, 0)
		time.Sleep(10 * time.Second)
		r.write(2)
		r.Crash(2)
		path, off := r.lastFrame(2)
		r.makeLoggedUnreadable(2, pattern(1))
		r.must(r.nodes[1].disk.MakeUnreadable(path, off+64*disk.BlockBytes))
		r.Start(2)
		r.mustHeal(2)
		r.mustReportNoLoss(2)
	}, logEverything, func(o *replica.Options) { o.CheckpointInterval = 2 * time.Second })
}
