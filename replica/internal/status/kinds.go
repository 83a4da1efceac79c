package status

import (
	"fmt"
	"slices"
)

// This file declares the kinds of problem that a node finds. agent/internal/problem has those that the
// agent adds. trinas-problems(7) is made from both.

// Kind is a kind of problem.
type Kind struct {
	// Name is the Check of its problems. Mutes and metrics use it, so it never changes.
	Name string
	// Severity is the usual one. Meaning names any exception.
	Severity Verdict
	// NodeHealth is the best health of a node that reports such a problem of its own, or "".
	NodeHealth Health
	Meaning    string
}

// Problem returns a problem of this kind, whose text is formatted as by fmt.Sprintf.
func (k Kind) Problem(object Object, next, format string, args ...any) Problem {
	return Problem{Severity: k.Severity, Check: k.Name, Object: object, Text: fmt.Sprintf(format, args...), Next: next}
}

// Matches reports whether p is of this kind.
func (k Kind) Matches(p Problem) bool { return p.Check == k.Name }

// kinds changes only while the package is initialized.
var kinds []Kind

func declare(k Kind) Kind {
	kinds = append(kinds, k)
	return k
}

// Kinds returns the kinds that this file declares.
func Kinds() []Kind { return slices.Clone(kinds) }

// Guests and volumes.
var (
	GuestsWait = declare(Kind{Name: "guests-wait", Severity: Critical,
		Meaning: "A request has waited for 5 seconds or longer, whatever the cause."})
	WritesRefused = declare(Kind{Name: "writes-refused", Severity: Critical,
		Meaning: "A node refuses its guests' writes to a volume."})
	NoPrimary = declare(Kind{Name: "no-primary", Severity: Critical,
		Meaning: "A volume has no primary, so it is not served."})
	VolumeFull = declare(Kind{Name: "volume-full", Severity: Critical,
		Meaning: "A volume has reached its quota, or its replicas have no free space."})
	VolumeNearQuota = declare(Kind{Name: "volume-near-quota", Severity: Warning,
		Meaning: "A volume uses more than 85 % of its quota."})
	SpaceReleased = declare(Kind{Name: "space-released", Severity: Warning,
		Meaning: "A volume has deleted trash, restore points or a mirror's holds for lack of space within the last day."})
	BadBlocksFound = declare(Kind{Name: "bad-blocks", Severity: Critical,
		Meaning: "An image has blocks that no replica can supply. It is a warning if only snapshots have them."})
	VerifyOverdue = declare(Kind{Name: "verify-overdue", Severity: Warning,
		Meaning: "A volume has had no complete verification for twice verify.interval."})
	WritesMaybeLost = declare(Kind{Name: "writes-maybe-lost", Severity: Warning,
		Meaning: "A disk has lost writes that it had confirmed, and no other replica can tell whether they were acknowledged."})
)

// The cluster.
var (
	NoMajority = declare(Kind{Name: "no-majority", Severity: Critical,
		Meaning: "The cluster's state has no primary or no majority, so volumes and nodes cannot be changed."})
	ClusterSplit = declare(Kind{Name: "split", Severity: Critical,
		Meaning: "Two sides of the cluster have each acknowledged writes that the other lacks."})
	NoRedundancy = declare(Kind{Name: "no-redundancy", Severity: Warning,
		Meaning: "No node may fail, and no other problem explains that."})
	ElectionWaits = declare(Kind{Name: "election-waits", Severity: Warning,
		Meaning: "An election waits for a node that may have writes which another node's log has lost."})
)

// Replicas.
var (
	ReplicaMissing = declare(Kind{Name: "replica-missing", Severity: Warning,
		Meaning: "A volume has fewer replicas than it should."})
	ReplicaFailed = declare(Kind{Name: "replica-failed", Severity: Warning,
		Meaning: "A replica is out of service, because of its disk or its files."})
	ReplicaBehind = declare(Kind{Name: "replica-behind", Severity: Warning,
		Meaning: "A replica on a running node is not up to date."})
	ReplicaSlow = declare(Kind{Name: "replica-slow", Severity: Warning,
		Meaning: "The guests' writes to a volume are being slowed down, so that one slower replica keeps up."})
	ReplicaDamaged = declare(Kind{Name: "replica-damaged", Severity: Warning,
		Meaning: "A verification has found damaged data in a replica."})
	DataLost = declare(Kind{Name: "data-lost", Severity: Warning,
		Meaning: "A replica has lost data or checksums of a file. It is critical if there is no other replica."})
	ResyncStuck = declare(Kind{Name: "resync-stuck", Severity: Warning,
		Meaning: "A resync makes no progress."})
)

// Nodes.
var (
	NodeUnreachable = declare(Kind{Name: "node-unreachable", Severity: Warning,
		Meaning: "A node is down, or cut off from this one and the others."})
	NodeLeaving = declare(Kind{Name: "node-leaving", Severity: Warning,
		Meaning: "An unreachable node is being replaced or removed."})
	NodeTwice = declare(Kind{Name: "node-twice", Severity: Warning,
		Meaning: "One node runs on two machines, as after a machine was cloned."})
	NodeDiskless = declare(Kind{Name: "node-diskless", Severity: Warning,
		Meaning: "A node runs without its data disk. It has no replica and no vote."})
	NodeRestored = declare(Kind{Name: "node-restored", Severity: Warning, NodeHealth: Degraded,
		Meaning: "A node has lost data that it had acknowledged, and has no vote until it has caught up."})
	NodeFull = declare(Kind{Name: "node-full", Severity: Warning, NodeHealth: Unfit,
		Meaning: "A node's data directory accepts no new data."})
	CPUSaturated = declare(Kind{Name: "cpu-saturated", Severity: Warning,
		Meaning: "A node's agent waits for a CPU much of the time. Its links and its disks are allowed longer delays meanwhile."})
	MetadataFull = declare(Kind{Name: "metadata-full", Severity: Warning,
		Meaning: "The volumes' metadata has reached memory.tables on a node, which refuses snapshots and clones."})
	FileDamaged = declare(Kind{Name: "file-damaged", Severity: Warning,
		Meaning: "A file that a node needs at its next start is damaged."})
	StateDirFailed = declare(Kind{Name: "state-dir-failed", Severity: Warning,
		Meaning: "A node cannot update its state directory, which it needs if its data disk fails."})
	WitnessFailed = declare(Kind{Name: "witness-failed", Severity: Warning, NodeHealth: Unfit,
		Meaning: "The witness cannot store its votes."})
	WitnessSlow = declare(Kind{Name: "witness-slow", Severity: Warning,
		Meaning: "The witness takes half a second or longer for a synced write, which slows failovers down."})
	ClockOff = declare(Kind{Name: "clock", Severity: Warning,
		Meaning: "The clock of a node, or of a mirror's source, differs from the others."})
	ClockJump = declare(Kind{Name: "clock-jump", Severity: Warning,
		Meaning: "The clock of a node has jumped within the last 15 minutes."})
)

// Disks and pools.
var (
	LogSlow = declare(Kind{Name: "log-slow", Severity: Warning, NodeHealth: Unfit,
		Meaning: "The disk of a node's log is slow. That only makes the node Degraded, unless it lasts for 30 seconds."})
	DiskSlow = declare(Kind{Name: "disk-slow", Severity: Warning,
		Meaning: "A pool's disk does not answer, or is far slower than those of the other nodes."})
	DiskErrors = declare(Kind{Name: "disk-errors", Severity: Warning,
		Meaning: "A disk has had unreadable sectors."})
	PoolFailed = declare(Kind{Name: "pool-failed", Severity: Warning,
		Meaning: "A node's pool is unavailable, and its replicas are out of service."})
	PoolFull = declare(Kind{Name: "pool-full", Severity: Warning,
		Meaning: "A node's pool accepts no new data."})
	PoolMissing = declare(Kind{Name: "pool-missing", Severity: Warning,
		Meaning: "A volume cannot get a new replica, because no other node has its pool."})
	PoolMoveStuck = declare(Kind{Name: "pool-move-stuck", Severity: Warning,
		Meaning: "A replica does not get to another pool, because its guests write faster than it is copied."})
	PoolMoveFailed = declare(Kind{Name: "pool-move-failed", Severity: Warning,
		Meaning: "A replica cannot move to another pool."})
)

// The network.
var (
	AddressWrong = declare(Kind{Name: "address", Severity: Warning,
		Meaning: "A node is not at the address that the cluster has for it."})
	LinkCut = declare(Kind{Name: "link-cut", Severity: Warning,
		Meaning: "Two running nodes do not reach each other."})
	LinkFaulty = declare(Kind{Name: "link-faulty", Severity: Warning,
		Meaning: "The link between two nodes is slow or unstable, or loses large packets."})
	LinkFallback = declare(Kind{Name: "link-fallback", Severity: Warning,
		Meaning: "Two nodes use a fallback link, because the preferred one is faulty."})
	FallbackFaulty = declare(Kind{Name: "fallback-faulty", Severity: Warning,
		Meaning: "A fallback link that is not in use is faulty."})
)
