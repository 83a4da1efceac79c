package group

import (
	"context"
	"fmt"
	"slices"
	"time"

	"trinas/replica/volume"
)

// Serve carries op out as its primary; ErrNotPrimary when this node is not (then ErrNotSent), or
// ceased to be.
// A query also ends with ctx; a mutation when it is known what became of it, or with this leadership.
// enc is op encoded, for a mutation; its memory may be used again after the return.
func (g *Group) Serve(ctx context.Context, op *volume.Op, enc []byte, res *volume.Result) error {
	if op.Kind.Mutates() {
		return g.mutate(ctx, op, enc, res)
	}
	return g.query(ctx, op, res)
}

// mutate sends op through the log and returns once it is applied here, hence durable on a
// majority.
func (g *Group) mutate(ctx context.Context, op *volume.Op, enc []byte, res *volume.Result) error {
	if g.view.Load().Leader != g.self || g.host.AwaitsFence() {
		return ErrNotSent
	}
	if op.External {
		if overtaken, err := g.overtaken(ctx, op); overtaken || err != nil {
			*res = volume.Result{Err: volume.EOVERTAKEN}
			return err
		}
	}
	if op.Kind == volume.Activate {
		if err := g.awaitWriters(ctx, op); err != nil {
			return err
		}
	}
	if !g.takesWrites() && !g.hasRoom(op) {
		if err := g.awaitWrites(ctx); err != nil {
			return err
		}
	}
	refused := g.Volume.Refuses(op)
	if !g.hasRoom(op) {
		refused = volume.ENOSPC
	}
	if refused != volume.OK {
		if done, err := g.isDuplicate(op.ID); err != nil {
			return err
		} else if !done {
			*res = volume.Result{Err: refused}
			return nil
		}
	}
	var only *View
	if op.Kind == volume.Activate || op.Kind == volume.Deactivate {
		v, done, err := g.awaitGrants(op)
		if err != nil {
			return err
		}
		defer done()
		only = v
	}
	for {
		entry, err := g.complete(ctx, op, enc)
		switch {
		case badBlock(err) != nil:
			*res = volume.Result{Err: volume.EIO}
			return nil
		case err != nil:
			return err
		}
		began := time.Now()
		g.Stamp(entry)
		p := newProposal(entry)
		p.only = only
		if err := g.await(p); err != nil {
			return err
		}
		if p.result.Err == volume.EUNPREPARED { // what lies below the write has changed meanwhile: nothing was done
			continue
		}
		g.count.commits.Observe(time.Since(began))
		*res = p.result
		return nil
	}
}

// awaitServing returns once this member leads and has applied the backlog of earlier terms, so that its table has all that was
// acknowledged. Else ErrNotSent.
func (g *Group) awaitServing(ctx context.Context) error {
	if v := g.view.Load(); v.Leader != g.self || g.awaitUnder(ctx, v, v.readyAt) != nil {
		return ErrNotSent
	}
	return nil
}

// overtaken is volume.Overtaken, by a table that has all of the client's answered changes.
func (g *Group) overtaken(ctx context.Context, op *volume.Op) (bool, error) {
	if err := g.awaitServing(ctx); err != nil {
		return false, err
	}
	return g.Volume.Overtaken(op), nil
}

// awaitWriters returns when it is known which other writers of the image that op activates are alive.
func (g *Group) awaitWriters(ctx context.Context, op *volume.Op) error {
	if err := g.awaitServing(ctx); err != nil {
		return err
	}
	if g.host.AwaitContact(ctx, g.otherWriters(op)) != nil {
		return ErrNotSent
	}
	return nil
}

// otherWriters gives the nodes, but for op's own, on which op's image is active.
func (g *Group) otherWriters(op *volume.Op) []uint16 {
	return slices.DeleteFunc(slices.Clone(g.Volume.Writers(op.File, op.Gen)), func(node uint16) bool { return node == op.Node })
}

// keeping gives the Activate for the log, which lists the nodes that keep the image.
func (g *Group) keeping(asked volume.Op) *volume.Op {
	only := asked.Nodes
	asked.Nodes = slices.DeleteFunc(g.host.InTouch(), func(node uint16) bool { return len(only) > 0 && !slices.Contains(only, node) })
	return &asked
}

// complete adds to an operation what only the primary can say, and gives the entry for the log. enc is op encoded.
func (g *Group) complete(ctx context.Context, op *volume.Op, enc []byte) (entry []byte, err error) {
	changed := true
	switch {
	case op.Kind == volume.Activate:
		op = g.keeping(*op)
	case op.Kind == volume.Create && op.How == volume.Exclusive && g.Volume.InUse(op):
		guarded := *op
		guarded.How = volume.Guarded
		op = &guarded
	case op.Kind == volume.Write:
		changed, err = g.fill(ctx, op)
	default:
		changed = false
	}
	if err != nil || !changed {
		return enc, err
	}
	if entry, err = op.Encode(nil); err != nil {
		return nil, fmt.Errorf("encode operation %d: %w", op.Kind, err)
	}
	return entry, nil
}

// fill reads what a write of parts of blocks needs of layers below (volume.Prepare); changed: op is to be encoded again. Damaged bytes
// are repaired first; if nobody has the right ones the error is a *volume.BadBlock.
func (g *Group) fill(ctx context.Context, op *volume.Op) (changed bool, err error) {
	if op.Fill == nil && (op.Offset%blockBytes == 0 && len(op.Data)%blockBytes == 0 || !g.Volume.Layered()) {
		return false, nil // if a snapshot comes first, Apply answers EUNPREPARED
	}
	for {
		// A table with a backlog from earlier terms shows bytes that may have been rolled back since.
		if g.awaitServing(ctx) != nil || !g.enterObjects() {
			return false, ErrNotSent
		}
		more, err := g.Volume.Prepare(op)
		g.leaveObjects()
		changed = changed || more
		bad := badBlock(err)
		switch {
		case err == nil:
			return changed, nil
		case bad == nil:
			g.Fail(err)
			return false, ErrNotSent
		}
		if err := g.host.Mend(ctx, bad); badBlock(err) != nil && g.Leads() {
			return false, err
		} else if err != nil {
			return false, ErrNotSent
		}
	}
}

// isDuplicate reports whether the request was carried out already. An attempt of before, whose answer was lost, may
// still be on its way through the log: an empty entry is behind it.
func (g *Group) isDuplicate(id volume.RequestID) (bool, error) {
	if id == (volume.RequestID{}) {
		return false, nil
	}
	if err := g.await(newProposal(nil)); err != nil {
		return false, ErrNotSent
	}
	return g.Volume.Answered(id), nil
}

// await proposes p and returns when it is answered. Without a majority that is when CheckQuorum
// ends this leadership, at the latest.
func (g *Group) await(p *proposal) error {
	g.proposed.reserve(p)
	g.postInline(event{prop: p})
	<-p.done
	if p.index == 0 {
		g.proposed.unreserve(p)
	}
	return p.err
}

// Stamp puts the wall clock's time into an encoded operation. Once a clock was ahead, files' ctime has to be later
// than what the clock says now, and an mtime that says the time all the same needs replicas that know it.
func (g *Group) Stamp(enc []byte) {
	now := g.opt.WallClock().UnixNano()
	volume.StampTime(enc, now, now <= g.Volume.Newest() && g.host.KnowExact())
}

// ProposeHere puts an entry into the log, if this member leads, and returns its index and outcome once it is applied; index 0: it got no place
// in the log.
func (g *Group) ProposeHere(entry []byte) (index uint64, errno volume.Errno, err error) {
	p := newProposal(entry)
	err = g.await(p)
	return p.index, p.result.Err, err
}
