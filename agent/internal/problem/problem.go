// Package problem declares the kinds of health problem that the agent adds to those of its node.
//
// It must never find a problem itself.
//
// Floor 4.
package problem

import (
	"fmt"
	"slices"
	"strings"

	"trinas/replica"
)

// Kind is a kind of problem.
type Kind = replica.ProblemKind

// kinds changes only while the package is initialized.
var kinds = replica.ProblemKinds()

func declare(k Kind) Kind {
	kinds = append(kinds, k)
	return k
}

// Kinds returns all kinds, the node's too, sorted by name.
func Kinds() []Kind {
	return slices.SortedFunc(slices.Values(kinds), func(a, b Kind) int { return strings.Compare(a.Name, b.Name) })
}

// OfGuests returns p as a problem that affects these guests.
func OfGuests(guests []string, p replica.Problem) replica.Problem {
	p.Guests = strings.Join(guests, " ")
	return p
}

// maxNamed is how many guests the text of one problem names.
const maxNamed = 8

// NameGuests lists the first few of some guests' numbers.
func NameGuests(guests []string) string {
	ids := guests[:min(len(guests), maxNamed)]
	if more := len(guests) - len(ids); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(ids, ", "), more)
	}
	return strings.Join(ids, ", ")
}

func ofNode(name string) Kind {
	all := replica.ProblemKinds()
	return all[slices.IndexFunc(all, func(k Kind) bool { return k.Name == name })]
}

// The node's kinds that the agent uses too.
var (
	ClockOff      = ofNode("clock")
	ElectionWaits = ofNode("election-waits")
	NoMajority    = ofNode("no-majority")
)

// The agent.
var (
	AgentDown = declare(Kind{Name: "agent-down", Severity: replica.Critical,
		Meaning: "This node's agent does not answer, or does not serve yet."})
	AgentOld = declare(Kind{Name: "agent-old", Severity: replica.Warning,
		Meaning: "The running agent is too old to give a verdict."})
	NoCluster = declare(Kind{Name: "no-cluster", Severity: replica.Warning,
		Meaning: "This node belongs to no cluster yet."})
	NodeRemoved = declare(Kind{Name: "node-removed", Severity: replica.Critical,
		Meaning: "This node was removed from its cluster."})
	RestartFails = declare(Kind{Name: "restart-fails", Severity: replica.Warning,
		Meaning: "A node's agent is running, but its next start would fail."})
	AgentCrashes = declare(Kind{Name: "agent-crashes", Severity: replica.Warning,
		Meaning: "A node's agent has ended unexpectedly three times within 24 hours. Drills and reboots do not count."})
	AlertsFail = declare(Kind{Name: "alerts-fail", Severity: replica.Warning,
		Meaning: "No node could deliver an alert to all targets. It ends when an alert or a test message is delivered."})
	PortNotServed = declare(Kind{Name: "port-not-served", Severity: replica.Warning,
		Meaning: "A node does not listen at an address of nfs.listen, metrics.listen or web.listen."})
	VersionsDiffer = declare(Kind{Name: "versions-differ", Severity: replica.Warning,
		Meaning: "Nodes have run different versions for more than three days."})
)

// The host.
var (
	SyncDisabled = declare(Kind{Name: "sync-disabled", Severity: replica.Critical,
		Meaning: "A ZFS dataset has sync=disabled, so a power failure loses acknowledged writes."})
	NodeNearFull = declare(Kind{Name: "node-near-full", Severity: replica.Warning,
		Meaning: "The file system of a node's data directory is 85 % full."})
	PoolNearFull = declare(Kind{Name: "pool-near-full", Severity: replica.Warning,
		Meaning: "The file system of a node's pool is 85 % full."})
	ThinPoolNearFull = declare(Kind{Name: "thin-pool-near-full", Severity: replica.Warning,
		Meaning: "The data or the metadata of an LVM thin pool that a node uses is 85 % full, or has space for less than 512 MiB."})
	ThinPoolFull = declare(Kind{Name: "thin-pool-full", Severity: replica.Critical,
		Meaning: "An LVM thin pool that a node uses has only its safety margin left, or is damaged."})
	ContainersWait = declare(Kind{Name: "containers-wait", Severity: replica.Critical,
		Meaning: "Containers are blocked until their volume has space."})
	ThinPoolUnknown = declare(Kind{Name: "thin-pool-unknown", Severity: replica.Warning,
		Meaning: "A node cannot read the free space of an LVM thin pool that it uses."})
	MetadataNearFull = declare(Kind{Name: "metadata-near-full", Severity: replica.Warning,
		Meaning: "The volumes' metadata takes 80 % of memory.tables on a node."})
	UnitDisabled = declare(Kind{Name: "unit-disabled", Severity: replica.Warning,
		Meaning: "trinas.service is disabled on a node, so the agent does not start after a reboot."})
	MountSoft = declare(Kind{Name: "mount-soft", Severity: replica.Warning,
		Meaning: "A node has mounted a volume with the option soft, so writes can fail during a failover."})
	ReadsUnconfirmed = declare(Kind{Name: "reads-unconfirmed", Severity: replica.Warning,
		Meaning: "A node is a virtual machine without raft.confirm_reads, so it may serve old data after a pause."})
)

// Proxmox's guests.
var (
	GuestsHang = declare(Kind{Name: "guests-hang", Severity: replica.Critical,
		Meaning: "Guests run on a node that is online in Proxmox, while its agent is unreachable."})
	GuestsStayedOff = declare(Kind{Name: "guests-stayed-off", Severity: replica.Warning,
		Meaning: "Guests have not started after a boot, because their volumes were not served within node.startup_wait."})
	HANodeWithoutStorage = declare(Kind{Name: "ha-node-without-storage", Severity: replica.Warning,
		Meaning: "HA may place guests on a node that lacks their storage."})
	HASuspended = declare(Kind{Name: "ha-suspended", Severity: replica.Warning,
		Meaning: "trinas shutdown has disarmed HA or changed its shutdown policy, and that is not undone yet."})
)

// Restore points.
var (
	GuestUnprotected = declare(Kind{Name: "guest-unprotected", Severity: replica.Warning,
		Meaning: "Guests of a protected volume get no restore points."})
	PointOverdue = declare(Kind{Name: "point-overdue", Severity: replica.Warning,
		Meaning: "The restore points of guests are overdue."})
	TrashBypassed = declare(Kind{Name: "trash-bypassed", Severity: replica.Warning,
		Meaning: "The option content-dirs of a storage keeps its removed disks out of the trash."})
	ExceptionUnused = declare(Kind{Name: "exception-unused", Severity: replica.Warning,
		Meaning: "An exception to a volume's schedule names a guest that does not exist."})
	WriteSurge = declare(Kind{Name: "write-surge", Severity: replica.Warning,
		Meaning: "Guests have rewritten much of their disks within the last day, as ransomware does."})
	TestFailed = declare(Kind{Name: "test-failed", Severity: replica.Warning,
		Meaning: "Guests have failed their restore tests."})
	GuestUntested = declare(Kind{Name: "guest-untested", Severity: replica.Warning,
		Meaning: "The restores of guests could not be tested."})
	TestCopyLeft = declare(Kind{Name: "test-copy-left", Severity: replica.Warning,
		Meaning: "A restore test has left its copy of a guest behind."})
)

// Mirrors.
var (
	CopyOverdue = declare(Kind{Name: "copy-overdue", Severity: replica.Warning,
		Meaning: "The copies of guests at another site are overdue."})
	GuestNotMirrored = declare(Kind{Name: "guest-not-mirrored", Severity: replica.Warning,
		Meaning: "Guests of a mirrored volume get no copies."})
	CopyDiffers = declare(Kind{Name: "copy-differs", Severity: replica.Warning,
		Meaning: "The copies of guests differ from their source."})
	CopyBadBlocks = declare(Kind{Name: "copy-bad-blocks", Severity: replica.Warning,
		Meaning: "The copies of guests lack blocks that their source cannot read."})
	CopyUnstartable = declare(Kind{Name: "copy-unstartable", Severity: replica.Warning,
		Meaning: "The copies of guests would not start at their site."})
	MirrorPaused = declare(Kind{Name: "mirror-paused", Severity: replica.Warning,
		Meaning: "A mirror is paused."})
	MirrorNearLimit = declare(Kind{Name: "mirror-near-limit", Severity: replica.Warning,
		Meaning: "A mirror is near its limit of guests or disks."})
	MirrorListen = declare(Kind{Name: "mirror-listen", Severity: replica.Warning,
		Meaning: "A node cannot listen at mirror.listen."})
)
