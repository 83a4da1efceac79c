package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/call"
	"trinas/replica/internal/flow"
	"trinas/replica/internal/local"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/request"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// Do executes op on the volume's primary, on whichever node that is. A READ is served locally if
// that returns the same guarantee. A mutation returns once a majority has synced it and the primary
// has applied it. A query reflects everything that was acknowledged before the call. While there is
// no primary, Do waits.
//
// Do fails only in these cases:
//   - ctx ends. A mutation may then still take effect, but not after one that this node sends
//     later to the same primary.
//   - The volume does not exist (ErrNoVolume).
//   - The node shuts down (ErrClosed).
//   - op.Abandoned returns true (volume.ErrAbandoned).
//   - op.OnHold declines to wait longer for a primary, and no node can have executed op
//     (ErrNoPrimary).
//
// op.Room and op.Data may be reused after Do returns. A Read stores its bytes in op.Data if that
// has enough capacity.
func (n *Node) Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
	// Only data counts, because Proxmox polls the attributes of an idle storage too.
	if (op.Kind == volume.Write || op.Kind.ReadsData()) && !op.Housekeeping {
		n.links.NoteActivity()
	}
	ticket := n.requests.Enter(vol)
	err := n.do(ctx, vol, op, res)
	ticket.Leave(op, res, err)
	return err
}

func (n *Node) do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
	op.Node = uint16(n.id)
	var enc []byte
	var arrival uint64 // sequence number of a mutation
	sent := false      // op may have been executed, or may still be, without a reply
	if op.Kind.Mutates() {
		var err error
		if enc, err = op.Encode(nil); err != nil {
			return fmt.Errorf("encode operation %d: %w", op.Kind, err)
		}
		arrival = n.requests.Order.Arrive()
		change := n.changes.Begin(vol, op)
		defer func() { change.End(sent) }()
	}
	waits, executed := false, false // waits: op is in n.requests.Blocked
	var at *request.Queued          // set while a mutation waits
	defer func() {
		if waits {
			n.requests.Blocked.Leave(vol, op.File, executed, n.opt.Clock())
		}
		if at != nil {
			n.requests.Order.Leave(vol, at)
		}
	}()
	to := target{vol: vol}
	for try := 0; ; try++ {
		if op.Abandoned != nil && op.Abandoned() {
			return volume.ErrAbandoned
		}
		var lasted time.Duration  // duration of the outage
		var again <-chan struct{} // closed when a retry is worthwhile
		if older := n.requests.Order.Older(vol, op, arrival); older != nil {
			lasted, again = n.requests.Outages.Lasted(vol, n.opt.Clock()), older.Left
		} else {
			err := n.send(ctx, &to, try, op, &enc, res)
			if err == nil {
				executed = true
				if try > 0 {
					n.requests.Outages.End(vol)
				}
				// A reader's Attach and a Rollback can get EFENCED even though no fenced guest is
				// still running here.
				if res.Err == volume.EFENCED && op.Kind != volume.Attach && op.Kind != volume.Rollback {
					n.images.NoteFenced(vol, res.Obj.After.File)
				}
				return nil
			}
			if !errors.Is(err, group.ErrNotPrimary) {
				return err
			}
			sent = sent || op.Kind.Mutates() && !errors.Is(err, group.ErrNotSent)
			if ctx.Err() != nil {
				return ctx.Err() // which is no sign of an outage
			}
			lasted, again = n.requests.Outages.Observe(vol, n.opt.Clock()), to.view.Changes()
		}
		if !waits {
			waits = true
			n.requests.Blocked.Enter(vol, op.File)
			if op.Kind.Mutates() {
				at = n.requests.Order.Enter(vol, op, arrival)
			}
		}
		if op.OnHold != nil && try >= request.HoldTries && lasted >= request.OutageAfter && !op.OnHold(sent) && !sent {
			return ErrNoPrimary
		}
		if err := group.Backoff(ctx, n.env.Closing(), again, try); err != nil {
			return err
		}
	}
}

// HasSmallWrites reports whether a volume has had a small write among its latest large ones. A node
// without a replica cannot know, and assumes so.
func (n *Node) HasSmallWrites(vol volume.ID) bool {
	g := n.replicas.Get(uint64(vol))
	return g == nil || g.HasSmallWrites()
}

// ShouldSplit reports whether a gateway should split a large write of this node, so that small ones wait less.
// A node without a replica cannot know, and assumes so.
func (n *Node) ShouldSplit(vol volume.ID, op volume.Op) bool {
	g := n.replicas.Get(uint64(vol))
	op.Node = uint16(n.id)
	return g == nil || g.ShouldSplit(&op)
}

// target is the destination of an operation.
type target struct {
	vol  volume.ID
	view *group.View // view of the local replica at the last attempt; nil without one
	hint uint64      // the leader according to another node; 0: unknown
}

// send makes one attempt to execute op. enc caches the encoded op, and is nil until op has been
// encoded.
func (n *Node) send(ctx context.Context, to *target, try int, op *volume.Op, enc *[]byte, res *volume.Result) error {
	g, replicas, err := n.route(ctx, to.vol)
	if err != nil {
		return err
	}
	primary := to.hint
	to.view = nil
	remembered := false
	if g != nil {
		to.view = g.View()
		primary = to.view.Leader
	} else if last, ok := n.primaries.Load(to.vol); ok && try == 0 {
		primary, remembered = last.(uint64), true
	} else if primary == 0 && len(replicas) > 0 {
		primary = n.someReplica(replicas, try)
	}
	switch {
	case primary == n.id && g != nil:
		return g.Serve(ctx, op, *enc, res)
	// Either there is no leader, or the hint came from a node that does not know yet that the local
	// replica has failed.
	case primary == 0 || primary == n.id:
		to.hint = 0
		return group.ErrNotSent
	case g != nil && g.FollowerRead(ctx, op, res):
		return nil
	}
	if *enc == nil {
		if *enc, err = op.Encode(nil); err != nil {
			return fmt.Errorf("encode operation %d: %w", op.Kind, err)
		}
	}
	total := int(n.opt.AnsweringBytes) / max(len(n.cluster.State().Nodes)-1, 1)
	slots, image := n.requests.SlotsAt(primary), request.ImageOf(to.vol, op)
	cost := transport.CallCostWithAnswer(group.CallHeadBytes+len(*enc), group.CallHeadBytes+volume.AnswerBytes(*enc), total)
	if err := slots.Enter(ctx, image, cost, total); err != nil {
		return group.ErrNotSent
	}
	defer slots.Leave(image, cost)
	if to.view != nil && to.view.Context().Err() != nil {
		return group.ErrNotSent
	}
	// The primary sees a call's cancellation before this node's next call, and then keeps the
	// operation out of its log.
	var cancel context.CancelFunc
	if to.view != nil {
		ctx, cancel = to.view.Within(ctx) // abandons a hung primary when another one takes over
		defer cancel()
	} else {
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		// Without a replica this node does not learn of elections.
		defer context.AfterFunc(n.links.Responds(primary), cancel)()
	}
	if op.Kind == volume.Write || op.Kind.ReadsData() {
		ctx = flow.With(ctx, flow.ID{Volume: uint64(to.vol), File: uint64(op.File)})
	}
	if g != nil {
		to.hint, err = g.Forward(ctx, to.view, *enc, op, res)
	} else {
		to.hint, err = group.Forward(ctx, n.net, primary, to.vol, *enc, op, res)
	}
	n.logForwardError(err, primary, to.vol)
	if err == nil && g == nil && !remembered {
		n.primaries.Store(to.vol, primary)
	}
	return err
}

// route returns this node's replica of a volume if that is in service, and otherwise the other data
// nodes that have one. The list is empty if the only replica is local and is not yet open or is out
// of service; the request then waits. route returns ErrNoVolume only after this node has caught up
// with the cluster state, because a node that has just started may not know the volume yet.
func (n *Node) route(ctx context.Context, vol volume.ID) (*local.Replica, []uint64, error) {
	if g := n.replicas.OfVolume(vol); g != nil {
		return g, nil, nil
	}
	if n.IsWitness() {
		return nil, nil, ErrWitness
	}
	for asked := false; ; asked = true {
		select {
		case <-n.env.Closing():
			return nil, nil, group.ErrClosed
		default:
		}
		s := n.cluster.State()
		i := slices.IndexFunc(s.Volumes, func(v cluster.Volume) bool { return v.ID == vol })
		if i >= 0 {
			return nil, quorum.Without(s.DataNodes(s.Volumes[i].Replicas), n.id), nil
		}
		if asked {
			return nil, nil, ErrNoVolume
		}
		if err := n.cluster.CatchUp(ctx); err != nil {
			return nil, nil, err
		}
	}
}

// someReplica picks a node to ask for a volume's primary. Nodes with a faulty link are the last
// resort, because a call to them may hang.
func (n *Node) someReplica(replicas []uint64, try int) uint64 {
	good := slices.DeleteFunc(slices.Clone(replicas), func(id uint64) bool {
		return slices.Contains(n.links.Faults(), group.LinkFault{Node: id})
	})
	if len(good) == 0 {
		good = replicas
	}
	return good[try%len(good)]
}

// logForwardError logs the error of a forwarded operation, if it is unexpected.
func (n *Node) logForwardError(err error, primary uint64, vol volume.ID) {
	switch {
	case call.IsRemote(err):
		n.log.Warn("a node could not carry out an operation", "event", "operation-refused", "peer", n.cluster.NodeName(primary), "volume", n.cluster.VolumeName(vol), "err", err)
	case errors.Is(err, group.ErrGarbled):
		n.log.Error("a node's answer cannot be decoded", "event", "answer-garbled", "peer", n.cluster.NodeName(primary), "volume", n.cluster.VolumeName(vol), "err", err)
	}
}
