package replica

import (
	"context"
	"fmt"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskspace"
	"trinas/replica/internal/expiry"
	"trinas/replica/internal/lead"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/pool"
	"trinas/replica/volume"
)

// groupOptions returns the options of the groups in a pool.
func (n *Node) groupOptions(p *pool.Pool) group.Options {
	o := &n.opt
	return group.Options{
		Heartbeat: o.Heartbeat, Election: o.Election, Lease: o.Lease, ConfirmReads: o.ConfirmReads, Clock: o.Clock, WallClock: o.WallClock,
		LogBytes: o.LogBytes, UnderWayBytes: o.UnderWayBytes, ReserveBytes: o.ReserveBytes, ResyncBytesPerSecond: o.ResyncBytesPerSecond,
		TableBytes: o.TableBytes, LostTailWait: o.LostTailWait,
		FallbackBytesPerSecond: o.FallbackResyncBytesPerSecond, FallbackPace: &n.links.Pace,
		PortBytesPerSecond: o.PortBytesPerSecond, Copies: n.copies,
		Changes: n.changes, Buffer: p.Buffer, OwnDisk: !p.IsDefault(), Log: o.Log, Applied: o.Applied, Closing: n.env.Closing(),
		SpareBuffers: p.SpareBuffers, GuestBytes: &p.GuestBytes, ResyncPace: &p.ResyncPace, DiskHealth: p.Health,
	}
}

// host implements group.Host: it supplies node state to a group and handles its failures.
type host struct {
	n       *Node
	replica *local.Replica
	id      uint64
	space   *diskspace.Space // of the replica's pool
}

var _ group.Host = (*host)(nil)

func (h *host) LogFailed(err error)           { h.n.logFailed(err) }
func (h *host) ReleaseBallast()               { h.space.ReleaseBallast() }
func (h *host) Failed()                       { h.n.supervisor.ReportFailure(h.replica) }
func (h *host) Room() group.FreeSpace         { return h.space.Free() }
func (h *host) Quota() uint64                 { return h.n.cluster.Quota(volume.ID(h.id)) }
func (h *host) SlowLog() bool                 { return h.slowness(h.n.id) != 0 }
func (h *host) InTouch() []uint16             { return h.n.peers.LiveNodes() }
func (h *host) KnowExact() bool               { return h.n.peers.AllSupport(volume.ID(h.id), peers.ExactOps) }
func (h *host) KnowGrants() bool              { return h.n.peers.AllSupport(volume.ID(h.id), peers.ReadLeases) }
func (h *host) NameOf(node uint64) string     { return h.n.cluster.NodeName(node) }
func (h *host) IsWitness(node uint64) bool    { return h.n.peers.IsWitness(node) }
func (h *host) Burden(node uint64) int        { return h.n.loadScore(node) }
func (h *host) Loss() uint64                  { return h.n.incarnations.LossOf(h.id) }
func (h *host) Deposits() bool                { return h.n.allowsIndirectWrites(volume.ID(h.id)) }
func (h *host) KeepReceipts() error           { return h.n.keys.EnableIndirectFormat() }
func (h *host) Regained()                     { h.n.incarnations.Regained(h.id) }
func (h *host) LeftOut() func(id uint64) bool { return h.n.recovery.LeftOut(h.id) }

func (h *host) LinkFaults() []group.LinkFault          { return h.n.links.Faults() }
func (h *host) OnFallback(node uint64) bool            { return h.n.links.InUse(node).Fallback }
func (h *host) LinkVerified(node uint64) time.Duration { return h.n.links.Verified(node) }
func (h *host) WinsSplit(node uint64) bool             { return h.n.links.SplitWinner(h.n.id, node) == node }

func (h *host) KeepsTrash() bool               { return h.n.TrashTime(volume.ID(h.id)) > 0 }
func (h *host) TrashPath(op *volume.Op) string { return expiry.TrashPath(h.replica.Volume, op) }
func (h *host) MayRelease() bool               { return h.n.expiry.MayFreeQuota(h.replica) }

// slowness is group.Config.Slowness.
func (h *host) slowness(node uint64) lead.Reason {
	switch {
	case h.n.oneWayLinks.concern(node):
		return lead.OneWayLink
	case node != h.n.id:
		return 0
	case h.n.wal.LacksSpace():
		return lead.NoSpace
	case h.n.speed.IsSlow():
		return lead.SlowLog
	case h.replica.Pool.Health.IsImpaired():
		return lead.SlowPool
	}
	return 0
}

func (h *host) AwaitsFence() bool { return h.n.recovery.AwaitsFence(h.id) }

func (h *host) AwaitContact(ctx context.Context, writers []uint16) error {
	return h.n.peers.AwaitContact(ctx, writers)
}

func (h *host) Mend(ctx context.Context, bad *volume.BadBlock) error {
	return h.n.verifier.RepairBlock(ctx, &h.replica.Verify, bad)
}

func (h *host) crossCheck(ctx context.Context, extents []volume.ExtentAt, resyncing uint64) (group.CrossCheck, error) {
	return h.n.verifier.CrossCheck(ctx, &h.replica.Verify, extents, resyncing)
}

// volumeOptions returns the options for this node's replica of a volume in a pool.
func (n *Node) volumeOptions(id volume.ID, p *pool.Pool) volume.Options {
	return volume.Options{
		Log: n.log, Node: uint16(n.id),
		DropSynced:      func() bool { return !n.replicas.Leads(uint64(id)) },
		HasPeers:        func() bool { return n.peers.HasOtherReplica(id) },
		ReadFailed:      n.readErrorsOf(p),
		Opened:          n.opened,
		TablesFull:      func() bool { return n.space.TablesAreFull() },
		WholeTableBytes: n.opt.WholeTableBytes,
		SummedExtents:   int(n.opt.inFlightBytes() / summedShare),
		OverflowBytes:   2 * n.opt.inFlightBytes(),
	}
}

// summedShare limits the checksums in memory to half of Options.UnderWayBytes, the budget for
// operations in flight. The checksums of one extent take 1 KiB.
const summedShare = 2 << 10

// openGroup opens this node's member of a group.
func (n *Node) openGroup(r *local.Replica, id uint64, name string, sm group.StateMachine) (*group.Group, error) {
	space := n.space.Of(r.Pool)
	if space.TotalBytes() == 0 && !r.Pool.IsDefault() { // it would count as full
		if space.Measure(); space.TotalBytes() == 0 {
			return nil, fmt.Errorf("the free space of %s is unknown: check that disk", r.Pool.Path())
		}
	}
	h := &host{n, r, id, space}
	return group.Open(group.Config{ID: id, Name: name, Self: n.id, Options: n.groupOptions(r.Pool), Net: n.net, Log: n.wal, Machine: sm, Host: h,
		Slowness:           h.slowness,
		CrossCheck:         h.crossCheck,
		MayFree:            func(node uint64) bool { return n.expiry.MayFreePool(r, node) },
		LostTail:           n.incarnations.LostTailOf(id),
		LostTailExpired:    func() { n.incarnations.LostTailExpired(id) },
		LostTailEnded:      func(writesLost bool) { n.incarnations.LostTailEnded(id, writesLost) },
		KnowsLocalMerges:   func() bool { return !n.opt.LogAll && n.peers.AllSupport(volume.ID(id), peers.LocalMerges) },
		AppliesLocalMerges: func() bool { return n.peers.AllSupport(volume.ID(id), peers.LocalMergeOps) }})
}

// A version without indirect writes (volume/plan.go) cannot read a log that contains indirect
// entries. A node therefore writes none while an upgrade may still be rolled back, and marks its
// data directory with a new format before it writes the first.

// allowsIndirectWrites reports whether this node's replica may use indirect writes, which store large data once
// instead of in both the log and the volume.
func (n *Node) allowsIndirectWrites(id volume.ID) bool {
	return !n.opt.LogAll && (n.keys.Identity().Format >= datadir.IndirectEntriesFormat || n.peers.AllSupport(id, peers.IndirectWrites))
}
