package sim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// This file checks that a cluster makes progress while the lasting faults are in place, and that it
// recovers fully once they have ended.

// progressLimit bounds each request, and each wait for resyncs, merges and health. A resync of all
// data at the lowest rate fits in.
const progressLimit = 90 * time.Second

// checkProgress adds no fault, and repairs none.
func (w *workload) checkProgress() {
	w.tell("no more faults")
	if w.lasting.out != 0 {
		w.watch.reached(progressWithoutNode)
	} else {
		w.awaitMoved()
	}
	w.awaitReplicas()
	w.awaitMerges()
	clear(w.lasting.failed)
	w.expectAll()
	w.awaitProgress("health does not name what remains", w.healthMismatch)
	w.awaitBadBlocks()
	w.guests.mustContinue(progressLimit, w.serving()...)
	for _, id := range nodesUpTo(w.dataNodes) {
		if w.pools.down[id-1].Load() {
			w.watch.reached(progressWithoutPool)
			w.guests.mustContinue(progressLimit, id)
		}
	}
}

// awaitProgress waits until obstacle returns "".
func (m *mixed) awaitProgress(failure string, obstacle func() string) {
	m.t.Helper()
	m.awaitWithin(progressLimit, failure, obstacle)
}

func (m *mixed) awaitWithin(limit time.Duration, failure string, obstacle func() string) {
	m.t.Helper()
	for end := time.Now().Add(limit); ; time.Sleep(250 * time.Millisecond) {
		left := obstacle()
		switch {
		case m.t.Failed():
			m.t.FailNow()
		case left == "":
			return
		case time.Now().After(end):
			m.t.Fatalf("no progress: %s after %s: %s", failure, limit, left)
		}
	}
}

// primary waits until a node that has to work is the primary, or one with a stalling disk.
func (m *mixed) primary() (id uint64) {
	m.awaitProgress("the volume has no primary", func() string {
		for _, id = range nodesUpTo(m.dataNodes) {
			if _, gone := m.lasting.problems[id]; !gone && leads(m.c.Node(id)) {
				return ""
			}
		}
		return "no working node leads it"
	})
	return id
}

func leads(n *replica.Node) bool {
	return n != nil && slices.ContainsFunc(n.Stats().Volumes, func(v replica.VolumeStats) bool { return v.Primary })
}

// volumeStatus returns the primary's view.
func (m *mixed) volumeStatus() replica.VolumeStatus { return m.c.status(m.primary()).Volumes[0] }

// awaitReplicas waits until the replicas of all nodes that have to work are up to date.
func (m *mixed) awaitReplicas() {
	m.t.Helper()
	m.awaitProgress("a replica is not up to date", func() string {
		replicas := m.volumeStatus().Replicas
		for _, id := range slices.DeleteFunc(nodesUpTo(m.size), m.lasting.out.has) {
			if !slices.ContainsFunc(replicas, func(r replica.ReplicaStatus) bool {
				return r.Node == fmt.Sprint("node", id) && r.State == replica.UpToDate
			}) {
				return fmt.Sprintf("node %d, in %+v", id, replicas)
			}
		}
		return ""
	})
}

// awaitMerges lets a merge wait, with a reason, for a node that may have the only good copy of a block.
func (m *mixed) awaitMerges() {
	m.t.Helper()
	mayWait := len(m.serving()) < int(m.dataNodes) && slices.ContainsFunc(m.lasting.spoilt, m.mayBeLost)
	m.awaitProgress("merges are unfinished", func() string {
		v := m.volumeStatus()
		if mergesAreDone(v) || mayWait && v.Merges != nil && v.Merges.Waiting != "" {
			return ""
		}
		return fmt.Sprintf("primary %q, backlog %+v", v.Primary, v.Merges)
	})
}

// healthMismatch returns what a working node's health omits, or wrongly says about the service.
func (m *mixed) healthMismatch() string {
	for _, through := range m.serving() {
		h := m.c.status(through).Health
		for _, id := range slices.Sorted(maps.Keys(m.lasting.problems)) {
			if !healthSays(h, m.lasting.problems[id], fmt.Sprint("node", id)) {
				return fmt.Sprintf("node %d omits node %d: %+v", through, id, h)
			}
		}
		untrue := []string{"no-primary", "no-majority", "guests-wait", "resync-stuck", "replica-failed"}
		if !slices.ContainsFunc(m.lasting.spoilt, m.mayBeLost) {
			untrue = append(untrue, "bad-blocks")
		}
		for _, check := range untrue {
			if healthSays(h, check, "") {
				return fmt.Sprintf("node %d reports %s: %+v", through, check, h)
			}
		}
	}
	return ""
}

func healthSays(h replica.ClusterHealth, check, words string) bool {
	return slices.ContainsFunc(h.Problems, func(p replica.Problem) bool {
		return strings.HasPrefix(p.Check, check) && strings.Contains(p.Text, words) && p.Next != ""
	})
}

// awaitBadBlocks waits until each working node lists the blocks whose reads have failed. One that stays
// unlisted must have been repaired, as from a stalling node that has answered after all.
func (w *workload) awaitBadBlocks() {
	end := time.Now().Add(progressLimit)
	for place := range w.lasting.failed {
		omits := func(through uint64) bool {
			st := w.c.status(through)
			return !listsBadBlock(st.Volumes[0], place) || !healthSays(st.Health, "bad-blocks", place.path)
		}
		for slices.ContainsFunc(w.serving(), omits) && time.Now().Before(end) {
			time.Sleep(250 * time.Millisecond)
		}
		read := w.on(place.path, volume.Op{Kind: volume.Read, Offset: place.offset, Count: blockBytes})
		if slices.ContainsFunc(w.serving(), omits) && w.do(read).Err != volume.OK {
			w.t.Fatalf("health omits the bad block %+v after %s", place, progressLimit)
		}
	}
}

func listsBadBlock(v replica.VolumeStatus, place filePlace) bool {
	if v.BadBlocks != nil {
		for _, r := range v.BadBlocks.Ranges {
			if r.Live && string(r.Path) == place.path && r.Offset <= place.offset && place.offset < r.Offset+r.Bytes {
				return true
			}
		}
	}
	return false
}

// endLastingFaults does what an admin does. It brings the nodes back, gets rid of the lost blocks, and
// has a verification repair the rest. Health must then report no lost data.
func (w *workload) endLastingFaults() {
	w.tell("the lasting faults end")
	for _, undo := range w.lasting.undo {
		undo()
	}
	w.lasting.out, w.lasting.isolated, w.lasting.problems = 0, 0, nil
	w.awaitReplicas()
	w.awaitMerges()
	if !w.damaged.Load() {
		return
	}
	w.overwriteLosses()
	w.awaitMerges()
	w.repairDamage()
	w.lasting.spoilt = nil
	w.awaitProgress("health still names what has ended", w.healthMismatch)
}

// overwriteLosses overwrites the blocks that may be lost, and deletes the snapshots that may have some.
func (w *workload) overwriteLosses() {
	if w.lasting.hadLoss = slices.ContainsFunc(w.lasting.spoilt, w.mayBeLost); !w.lasting.hadLoss {
		return
	}
	for _, path := range slices.Sorted(maps.Keys(w.model.images())) {
		im := w.model.images()[path]
		for _, number := range slices.Sorted(maps.Keys(im.blocks)) {
			if w.mayBeLost(im.blocks[number]) {
				w.write(path, number*blockBytes, w.data(blockBytes))
				w.expect(path, number*blockBytes, blockBytes)
			}
		}
	}
	ctx, cancel := context.WithTimeout(w.ctx, progressLimit)
	defer cancel()
	all, err := w.c.Node(w.serving()[0]).Snapshots(ctx, "v", "", false) // with the trash
	w.c.must(err)
	for _, s := range all {
		w.delete(modelSnapshot{name: s.Name, file: volume.FileRef{File: s.File, Gen: s.Gen}})
	}
}
