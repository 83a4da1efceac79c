package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/verify"
	"trinas/replica/transport"

	"trinas/replica/volume"
)

// Calls between nodes begin with their kind. Those for a group are answered there (group/calls.go: 1, 2, 4 to 7, 16).
//
//	status   | kind 1 |                             ->  JSON, report
//	verify   | kind 1 | group 8 | part 1 | ... |     ->  by part (verify.go)
//	probe    | kind 1 | what 1 | padding ... |      ->  JSON, probeAnswer, and padding
//	ask      | kind 1 | topic length 1 | topic | body ... |  ->  what the agent answers
const (
	callStatus  = 3
	callProbe   = 8
	callAsk     = 9
	callVerify  = verify.CallKind // 10
	callRecall  = 11              // incarnation_handshake.go
	callLife    = 12
	callLoss    = 13 // incarnation_recovery.go
	callAddress = 14 // peer_addresses.go

	callSnapshots = 15 // | kind 1 | volume 8 | JSON, snapshotsAsked | -> JSON, Snapshots
	callState     = 17 // witness_peers.go
	callCertify   = 18
)

// Do carries op out on the volume's primary, wherever that is, or a READ here if that is as good, and returns its result: for a
// mutation once a majority has synced it and the primary has applied it, for a query never older than what was acknowledged before the call. While there
// is no primary it waits. It fails only when ctx ends (a mutation that this node's own log has: once the leadership ends too), the volume does not exist (ErrNoVolume),
// the node shuts down (ErrClosed), op.Abandoned says so (volume.ErrAbandoned), or op.OnHold does not want to wait longer for a primary and no
// node can have carried op out (ErrNoPrimary). op.Room and op.Data may be used again after the return. A Read
// puts its bytes into op.Data where that has the capacity.
func (n *Node) Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
	requests := n.delays.of(vol)
	batch := requests.enter()
	err := n.do(ctx, vol, op, res)
	requests.leave(batch, op, res, err)
	return err
}

func (n *Node) do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
	op.Node = uint16(n.id)
	var enc []byte
	var arrival uint64 // of a change
	sent := false      // op may have been carried out, or may yet be, without an answer
	if op.Kind.Mutates() {
		var err error
		if enc, err = op.Encode(nil); err != nil {
			return fmt.Errorf("encode operation %d: %w", op.Kind, err)
		}
		arrival = n.orderQueue.arrivals.Add(1)
		change := n.changes.Begin(vol, op)
		defer func() { change.End(sent) }()
	}
	waits, carriedOut := false, false // waits: it is among n.waiting
	var at *queuedOp                  // of a change that waits
	defer func() {
		if waits {
			n.blockedRequests.leave(vol, op.File, carriedOut, n.opt.Clock())
		}
		if at != nil {
			n.orderQueue.leave(vol, at)
		}
	}()
	to := target{vol: vol}
	for try := 0; ; try++ {
		if op.Abandoned != nil && op.Abandoned() {
			return volume.ErrAbandoned
		}
		var lasted time.Duration  // for how long there has been no primary
		var again <-chan struct{} // closed when another try is worth it
		if older := n.orderQueue.older(vol, op, arrival); older != nil {
			lasted, again = n.outages.lasted(vol, n.opt.Clock()), older.left
		} else {
			err := n.send(ctx, &to, try, op, &enc, res)
			if err == nil {
				carriedOut = true
				if try > 0 {
					n.outages.end(vol)
				}
				// A reader's attachment and a rollback are refused also where no guest was left behind.
				if res.Err == volume.EFENCED && op.Kind != volume.Attach && op.Kind != volume.Rollback {
					n.noteFenced(vol, res.Obj.After.File)
				}
				return nil
			}
			if !errors.Is(err, group.ErrNotPrimary) {
				return err
			}
			sent = sent || op.Kind.Mutates() && !errors.Is(err, group.ErrNotSent)
			lasted, again = n.outages.meet(vol, n.opt.Clock()), to.view.Changes()
		}
		if !waits {
			waits = true
			n.blockedRequests.enter(vol, op.File)
			if op.Kind.Mutates() {
				at = n.orderQueue.enter(vol, op, arrival)
			}
		}
		if op.OnHold != nil && try >= holdTries && lasted >= outageAfter && !op.OnHold(sent) && !sent {
			return ErrNoPrimary
		}
		if err := n.pause(ctx, again, try); err != nil {
			return err
		}
	}
}

// target is where an operation is sent.
type target struct {
	vol  volume.ID
	view *group.View // of this node's replica, at the last try; nil without one
	hint uint64      // who led, by the word of another node; 0: nobody has told
}

// send tries once to have op carried out. enc is op encoded, if it is already.
func (n *Node) send(ctx context.Context, to *target, try int, op *volume.Op, enc *[]byte, res *volume.Result) error {
	g, replicas, err := n.route(ctx, to.vol)
	if err != nil {
		return err
	}
	primary := to.hint
	to.view = nil
	if g != nil {
		to.view = g.View()
		primary = to.view.Leader
	} else if primary == 0 && len(replicas) > 0 {
		primary = n.someReplica(replicas, try)
	}
	switch {
	case primary == n.id && g != nil:
		return g.Serve(ctx, op, *enc, res)
	case primary == 0 || primary == n.id: // nobody, or the word of a node that has not heard yet that the replica here failed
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
	if to.view != nil {
		ctx = to.view.Context() // a primary that hangs is left when another takes over
	} else {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(n.links.monitor.Responds(primary), cancel)() // without a replica this node hears of no election
	}
	to.hint, err = n.sendOn(ctx, primary, to.vol, *enc, op, res)
	return err
}

// someReplica is the node to ask for a volume's primary. Those with a faulty link come last, because a call to them may hang.
func (n *Node) someReplica(replicas []uint64, try int) uint64 {
	good := slices.DeleteFunc(slices.Clone(replicas), func(id uint64) bool {
		return slices.Contains(n.linkFaults(), group.LinkFault{Node: id})
	})
	if len(good) == 0 {
		good = replicas
	}
	return good[try%len(good)]
}

// sendOn sends op to another node, and tells of what should not happen.
func (n *Node) sendOn(ctx context.Context, primary uint64, vol volume.ID, enc []byte, op *volume.Op, res *volume.Result) (hint uint64, err error) {
	hint, err = group.Forward(ctx, n.net, primary, vol, enc, op, res)
	switch {
	case isRemote(err):
		n.log.Warn("a node could not carry out an operation", "event", "operation-refused", "peer", n.nameOf(primary), "volume", n.volumeName(vol), "err", err)
	case errors.Is(err, group.ErrGarbled):
		n.log.Error("a node's answer cannot be decoded", "event", "answer-garbled", "peer", n.nameOf(primary), "volume", n.volumeName(vol), "err", err)
	}
	return hint, err
}

// pause waits before another try: until again is closed, or a little longer each time.
func (n *Node) pause(ctx context.Context, again <-chan struct{}, try int) error {
	return group.Backoff(ctx, n.closing, again, try)
}

// Call answers another node (transport.Handler).
func (n *Node) Call(ctx context.Context, from uint64, req, reply []byte) ([]byte, error) {
	if len(req) < 1 {
		return nil, errors.New("empty call")
	}
	if n.isWitness(from) && !witnessMay(req[0]) {
		return nil, ErrWitness
	}
	if group.IsCall(req[0]) {
		return group.Answer(ctx, n.groupOf, from, req, reply)
	}
	switch req[0] {
	case callVerify:
		return n.verifier().Answer(ctx, req, reply)
	case callRecall:
		return look(&n.lives, func(l *incarnationFile) incarnation { return l.Met[from] }).append(reply), nil
	case callLife:
		return n.answerLife(from, req, reply)
	case callLoss:
		return n.answerLoss(ctx, from, req, reply)
	case callAddress:
		return n.answerAddress(from, req, reply)
	case callStatus:
		return n.answerStatus(from, reply)
	case callState:
		return n.answerState(ctx, req, reply)
	case callCertify:
		return n.answerCertify(from, req, reply)
	case callProbe:
		return n.answerProbe(ctx, from, req, reply)
	case callAsk:
		return n.answerAsk(ctx, from, req, reply)
	case callSnapshots:
		return n.answerSnapshots(ctx, req, reply)
	}
	return nil, fmt.Errorf(unknownCall+" %d: the sender runs a newer version; upgrade this node", req[0])
}

// groupOf is this node's member of a group; nil: it has none in service.
func (n *Node) groupOf(id uint64) *group.Group {
	if r := n.group(id); r != nil {
		return r.Group
	}
	return nil
}

// AnswerBytes is about the most that Call appends (transport.Handler).
func (n *Node) AnswerBytes(req []byte) int {
	const usual = 1 << 10
	switch {
	case verify.AsksForExtent(req):
		return volume.ExtentBytes
	case len(req) > 0 && req[0] == callProbe:
		return usual + len(req)
	}
	return cmp.Or(group.AnswerBytes(req), usual)
}

// isRemote reports whether err is the other node's reply to a call, and not a network failure.
func isRemote(err error) bool {
	var remote *transport.RemoteError
	return errors.As(err, &remote)
}
