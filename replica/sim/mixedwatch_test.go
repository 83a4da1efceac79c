package sim

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"trinas/replica"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// situation is something rare that the mixed simulation exists to reach.
type situation string

const (
	primaryWithBacklog      situation = "became primary with a backlog"
	primaryAfterResync      situation = "became primary with a backlog after a resync"
	partialWithBacklog      situation = "a partial write met a primary with a backlog"
	rollbackInBacklog       situation = "a new primary had a rollback in its backlog"
	writeAfterRollback      situation = "a write that was prepared before a rollback landed after it"
	mergeDuringResync       situation = "a merge ran during a resync"
	localMerge              situation = "a replica merged from its own disk"
	logAll                  situation = "a replica had all writes and merges go through the log"
	topFrozen               situation = "a top layer was frozen for a local merge"
	resyncInterrupted       situation = "a node stopped during a resync"
	resyncFollows           situation = "a resyncing replica applied a merge from the source's log"
	resyncResumed           situation = "a resync continued from its checkpoint after a restart"
	holeBesideIndirectWrite situation = "a discard was applied while an indirect write was in flight"
	recordPrefetched        situation = "a record of ZFS was read ahead of a write"
	oneCopy                 situation = "a witness counted in place of a replica"
	secondaryRead           situation = "a secondary read from its own disk"
	rescueBeyondCommit      situation = "a rescue replayed beyond the saved commit index"
	rescueUnfinished        situation = "a rescue met an unfinished resync"
	rescueNamedLost         situation = "a rescue without the log named lost ranges"
	surviveIncomplete       situation = "a forced recovery found an incomplete replica"
	surviveLostWrites       situation = "a forced recovery lost acknowledged writes"
	surviveAfterResync      situation = "a forced recovery followed a resync at once"
	overflowUsed            situation = "changes waited in memory for a full disk"
	logDeviceFull           situation = "a node reported that its log device is full"
	cacheReplayed           situation = "a cache was replayed"
	quotaSet                situation = "a small quota was set"
	trashRestored           situation = "a removed image was restored from the trash"
	damageOnSeveral         situation = "different blocks were damaged on several replicas"
	outageBesideDamage      situation = "a node was down while files were damaged"
	damageRepaired          situation = "a verification found damaged files"
	diskReplaced            situation = "a diskless node got an empty disk"
	disklessFenced          situation = "a diskless node was fenced"
	waitReported            situation = "a guest waited for long enough to be reported"
	fiveReplicas            situation = "a volume had five replicas"
	requestAbandoned        situation = "a request ended with its context"
	lostBlockRead           situation = "a read failed on a block without a good copy"
	lostBlockWritten        situation = "a partial write failed on a block without a good copy"
	resyncPastBadSector     situation = "a resync began beside unreadable sectors"
	mergePastBadSector      situation = "a merge had unreadable sectors in its source"
	lostUnderSnapshot       situation = "a primary had lost the objects of a snapshot"
	progressWithoutNode     situation = "progress was checked while a node stayed out"
	poolMoved               situation = "a replica moved to another pool"
	poolMovedBesideDamage   situation = "a replica moved to another pool while files were damaged"
	poolMoveFailed          situation = "a move to another pool failed"
	mergeDuringMove         situation = "a replica applied a merge while it was copied to another pool"
	moveInterrupted         situation = "a node stopped while it copied its replica to another pool"
	switchInterrupted       situation = "a fault hit the switch to another pool"
	startWithoutPool        situation = "a node started while a pool was unavailable"
	poolWasReset            situation = "a pool returned without what it had not synced"
	poolReplaced            situation = "a pool got an empty disk"
	progressWithoutPool     situation = "progress was checked while a pool stayed unavailable"
	poolImpaired            situation = "guests continued beside a pool that was slow or spun up"
	poolCovered             situation = "a copy was mounted over a pool"
	poolChangedDisk         situation = "a pool moved to another disk of its node"
	diskChangeInterrupted   situation = "a fault hit a pool's move to another disk"
	slowBadSector           situation = "a pool took seconds to report a bad sector"
	diskTakenBack           situation = "a node gave its data disk up and took it back"
	dataDirCovered          situation = "a copy was mounted over a data directory"
	backToCRC               situation = "a node converted its checksums for a downgrade"
	verifiedWithoutNode     situation = "a verification ended without one of the replicas"
	busyBlockRepaired       situation = "a verification repaired a block with a valid checksum beside writes"
	referenceSent           situation = "an append had a reference instead of its data"
	referenceToPushed       situation = "a member got a reference to a write that another had pushed to it"
	writeRelayed            situation = "a secondary relayed a write of the primary"
	referenceRepeated       situation = "an entry was sent whole after its reference"
	commonMoment            situation = "separate entries took snapshots of one moment beside dependent writes"
	syncShared              situation = "the runs of a copy shared a sync"
	copyFenced              situation = "a fence refused writes of a copy"
	copyInterrupted         situation = "a fault hit a copy"
	stagedWithdrawn         situation = "a staged write was withdrawn"
	stagedOverdue           situation = "a staged write got no entry"
)

func situations() []situation {
	return []situation{
		primaryWithBacklog, primaryAfterResync, partialWithBacklog, rollbackInBacklog, writeAfterRollback, mergeDuringResync,
		resyncInterrupted, holeBesideIndirectWrite, oneCopy, secondaryRead, rescueBeyondCommit, rescueUnfinished, rescueNamedLost, cacheReplayed,
		surviveIncomplete, surviveLostWrites, surviveAfterResync, overflowUsed, waitReported, resyncFollows, resyncResumed, quotaSet, trashRestored,
		damageOnSeveral, outageBesideDamage, damageRepaired, diskReplaced, disklessFenced, localMerge, logAll, topFrozen, logDeviceFull,
		fiveReplicas, requestAbandoned, lostBlockRead, lostBlockWritten, resyncPastBadSector, mergePastBadSector, lostUnderSnapshot, progressWithoutNode,
		poolMoved, poolMovedBesideDamage, poolMoveFailed, mergeDuringMove, moveInterrupted, switchInterrupted, startWithoutPool, poolWasReset,
		poolReplaced, progressWithoutPool, backToCRC, verifiedWithoutNode, commonMoment,
		poolImpaired, poolCovered, slowBadSector, diskTakenBack, dataDirCovered, referenceSent, referenceToPushed, referenceRepeated, writeRelayed,
		poolChangedDisk, diskChangeInterrupted, busyBlockRepaired, recordPrefetched, syncShared, copyFenced, copyInterrupted,
		stagedWithdrawn, stagedOverdue,
	}
}

// watch follows what the nodes of one run apply and log, and notes the situations that they reach.
type watch struct {
	c *Cluster

	mu      sync.Mutex
	seen    map[situation]bool
	highest uint64 // the highest index that any node has applied
	merges  int    // applied by all nodes together
	nodes   [maxMixedNodes]nodeWatch
	partial bool // a partial write is in flight
}

type nodeWatch struct {
	applied   uint64
	resyncing bool
	resyncs   int
	moving    bool   // its replica is being copied to another pool
	copied    uint64 // highest, when its last resync ended
	backlog   uint64 // highest, when it last became the primary
}

func (w *watch) reached(s situation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen[s] = true
}

func (w *watch) hasReached(s situation) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen[s]
}

func (w *watch) highestIndex() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.highest
}

func (w *watch) mergeCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.merges
}

func (w *watch) node(id uint64) nodeWatch {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.nodes[id-1]
}

// note is reached, if it holds, with mu held.
func (w *watch) note(s situation, holds bool) { w.seen[s] = w.seen[s] || holds }

func (w *watch) writesPartly(write func()) {
	set := func(on bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.partial = on
	}
	set(true)
	defer set(false)
	write()
}

// stopped is told that a node has crashed.
func (w *watch) stopped(id uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := &w.nodes[id-1]
	w.note(resyncInterrupted, n.resyncing)
	w.note(moveInterrupted, n.moving)
	*n = nodeWatch{resyncs: n.resyncs}
}

// options has the nodes report to w, in the order in which they are created.
func (w *watch) options() func(*replica.Options) {
	last := uint64(0)
	return func(o *replica.Options) {
		last++
		id, applied := last, o.Applied
		o.Applied = func(vol volume.ID, index uint64, kind volume.Kind, digest func(bool) ([32]byte, error)) {
			w.applied(id, index, kind)
			applied(vol, index, kind, digest)
		}
		o.Log = slog.New(slog.NewMultiHandler(o.Log.Handler(), watchedLog{watch: w, node: id}))
	}
}

func (w *watch) applied(id, index uint64, kind volume.Kind) {
	writingIndirectly := slices.ContainsFunc(w.c.nodes[id-1].troubles(), func(t *trouble) bool { return t.indirectWrites.inFlight() })
	prefetched := slices.ContainsFunc(w.c.nodes[id-1].troubles(), (*trouble).hasPrefetched)
	w.mu.Lock()
	defer w.mu.Unlock()
	n := &w.nodes[id-1]
	n.applied, w.highest = index, max(w.highest, index)
	w.note(partialWithBacklog, index < n.backlog && w.partial)
	w.note(rollbackInBacklog, index <= n.backlog && kind == volume.Rollback)
	w.note(holeBesideIndirectWrite, writingIndirectly && kind == volume.Deallocate)
	w.note(recordPrefetched, prefetched)
	w.note(localMerge, kind == volume.LocalMerge)
	w.note(topFrozen, kind == volume.FreezeTop)
	if kind == volume.Merge || kind == volume.LocalMerge {
		w.merges++
		w.note(mergeDuringMove, n.moving)
		w.note(resyncFollows, n.resyncing)
		w.note(mergeDuringResync, slices.ContainsFunc(w.nodes[:], func(other nodeWatch) bool { return other.resyncing }))
	}
}

func (w *watch) logged(id uint64, values map[string]string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch n := &w.nodes[id-1]; values["event"] {
	case "resync-begin":
		n.resyncing = true
		w.note(resyncResumed, values["from"] == values["to"])
	case "resync-end":
		n.resyncing, n.copied = false, w.highest
		n.resyncs++
	case "verify-end":
		w.note(verifiedWithoutNode, values["unverified"] != "")
	case "one-copy":
		w.seen[oneCopy] = true
	case "primary":
		if n.backlog = 0; values["primary"] == fmt.Sprint("node", id) {
			n.backlog = w.highest
			w.note(primaryWithBacklog, n.applied < n.backlog)
			w.note(primaryAfterResync, n.applied < n.copied)
		}
	}
}

// watchedLog passes the events of a node's volume on to a watch.
type watchedLog struct {
	watch    *watch
	node     uint64
	ofVolume bool
}

func (l watchedLog) Enabled(context.Context, slog.Level) bool { return l.ofVolume }

func (l watchedLog) WithGroup(string) slog.Handler { return l }

func (l watchedLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	for _, a := range attrs {
		l.ofVolume = l.ofVolume || a.Key == "volume"
	}
	return l
}

func (l watchedLog) Handle(_ context.Context, r slog.Record) error {
	values := map[string]string{}
	for a := range r.Attrs {
		values[a.Key] = a.Value.String()
	}
	if r.Level >= slog.LevelInfo {
		l.watch.logged(l.node, values)
	} else if values["synced_runs"] != "" {
		l.watch.reached(syncShared)
	} else if values["withdrawn"] != "" {
		l.watch.reached(stagedWithdrawn)
		if values["reason"] == "no entry" {
			l.watch.reached(stagedOverdue)
		}
	}
	return nil
}

// watchReferences notes how the primaries use references.
func (w *watch) watchReferences() {
	type sent struct{ group, term, index uint64 }
	var mu sync.Mutex
	referred := map[sent][]uint64{} // the recipients
	w.c.Net.Listen(listener{message: func(_, to uint64, m transport.Message) {
		mu.Lock()
		defer mu.Unlock()
		for _, e := range m.Raft.GetEntries() {
			key := sent{m.Group, e.GetTerm(), e.GetIndex()}
			switch {
			case isReference(e) && len(referred[key]) > 0:
				w.reached(referenceToPushed)
				fallthrough
			case isReference(e):
				w.reached(referenceSent)
				referred[key] = append(referred[key], to)
			case slices.Contains(referred[key], to):
				w.reached(referenceRepeated)
			}
		}
	}, answer: func(_, _ uint64, request, _ []byte) {
		if request[0] == callRelay {
			w.reached(writeRelayed)
		}
	}})
}
