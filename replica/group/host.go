package group

import (
	"context"
	"time"

	"trinas/replica/transport"
	"trinas/replica/volume"
)

// This file has the interfaces through which a group uses its node.

// Network carries messages and calls to the other members.
type Network interface {
	Send(to uint64, ms []transport.Message) (dropped bool)
	Call(ctx context.Context, to uint64, parts ...[]byte) ([]byte, error)
	// Free releases the memory of a response returned by Call. Calling it is optional.
	Free(answer []byte)
	Connected(to uint64) bool
}

// Host supplies node state to the group and handles its failures. Its methods must not block,
// except for Mend, ReleaseBallast, KeepReceipts and AwaitContact.
type Host interface {
	LogFailed(error)
	// ReleaseBallast frees a little space on a full disk.
	ReleaseBallast()
	// Failed tells the node that this member has failed. Group.Failure returns the cause.
	Failed()
	// Room returns the free space on this node's disk.
	Room() FreeSpace
	// Quota returns the limit of the volume's used space in bytes, or 0. It takes no lock.
	Quota() uint64
	// KeepsTrash reports whether the volume's trash is on. TrashPath then returns the value of
	// Op.Trash for a Remove or Rename.
	KeepsTrash() bool
	TrashPath(op *volume.Op) string
	// MayRelease reports whether the trash or restore points are about to give way to new data.
	MayRelease() bool
	// SlowLog reports whether this node should not lead, because its log or the volume's disk is slow,
	// its log is out of space, or other nodes cannot reach it.
	SlowLog() bool
	// InTouch returns the nodes whose guests count as alive.
	InTouch() []uint16
	// KnowExact reports whether all replicas of the volume support volume.ExactOp operations.
	KnowExact() bool
	// KnowGrants reports whether all replicas of the volume would, as a new leader, honour the read
	// leases that the previous leader granted.
	KnowGrants() bool
	NameOf(node uint64) string
	// IsWitness reports whether the node votes but stores no data (witnessposition.go). This is
	// known before the node is connected.
	IsWitness(node uint64) bool
	// Burden returns the node's load score. The higher it is, the less suitable the node is as a
	// leader.
	Burden(node uint64) int
	// Loss returns an identifier for the acknowledged state that this member has lost, or 0 if it
	// has lost none.
	Loss() uint64
	// Regained tells the node that this member has recovered its lost state.
	Regained()
	// LeftOut returns a predicate that selects the members to be removed by force (forceconfig.go),
	// or nil if there are none.
	LeftOut() func(id uint64) bool
	// Mend repairs a damaged block.
	Mend(context.Context, *volume.BadBlock) error

	// LinkFaults returns the known faults of network links. The slice must not be modified.
	LinkFaults() []LinkFault
	// OnFallback reports whether traffic with the node uses a fallback link, healthy or not.
	OnFallback(node uint64) bool
	// LinkVerified returns the time, by Options.Clock, at which a link to the node was last seen to
	// carry data.
	LinkVerified(node uint64) time.Duration
	// WinsSplit reports whether the given node, rather than this one, should serve when the two
	// cannot reach each other.
	WinsSplit(node uint64) bool

	// AwaitContact returns once InTouch is accurate for the given nodes.
	AwaitContact(ctx context.Context, writers []uint16) error
	// AwaitsFence reports whether the volume was recovered by force and does not accept changes
	// from clients yet.
	AwaitsFence() bool
	// Deposits reports whether indirect writes are allowed, in which the data of a large write goes
	// to its object before the entry is logged.
	Deposits() bool
	// KeepReceipts prepares the data directory for indirect entries. It is called before every
	// batch of indirect writes.
	KeepReceipts() error
}
