package group

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"trinas/replica/group/internal/staging"
	"trinas/replica/internal/copies"
	"trinas/replica/internal/flow"
	"trinas/replica/volume"
)

// This file connects a leader to the pipeline that prepares its large writes (internal/staging), and answers that
// pipeline's calls on the followers.

// newPipeline returns the pipeline of a new leadership.
func (g *Group) newPipeline(v *View) *staging.Pipeline {
	return staging.NewPipeline(v.ctx, staging.Options{
		Volume: volume.ID(g.ID), Peers: stagingPeers{g}, Copies: g.opt.Copies, Log: g.Log, NameOf: g.host.NameOf,
		CanStage: g.canStage, StageHere: g.storer.Stage, Propose: g.proposeStaged, FlushTime: g.flushTime,
		WindowBytes: int(g.opt.inFlightBytes() / 2),
	})
}

func (g *Group) canStage(op *volume.Op) (now, afterFirstWrite bool) {
	if now, afterFirstWrite = g.Volume.CanStage(op); (now || afterFirstWrite) && g.mayStage() {
		return now, afterFirstWrite
	}
	return false, false
}

// serveLargeWrite is serve for a write that may be pushed. copied is nil for one of this node.
func (g *Group) serveLargeWrite(ctx context.Context, op *volume.Op, enc []byte, res *volume.Result, copied *copiedWrite) error {
	v := g.view.Load()
	if v.pipeline == nil {
		return ErrNotSent
	}
	own := copied == nil
	if own {
		copied = &copiedWrite{}
	}
	w, ok := v.pipeline.Prepare(ctx, op, enc, copied.Copies, own)
	defer w.End()
	if !ok {
		return ErrNotSent
	}
	copied.Copies, copied.large, copied.view = w.Copies, w, v
	return g.mutate(ctx, op, enc, res, copied)
}

// awaitStaged is awaitAdmitted for a write that is staged before it is proposed.
func (g *Group) awaitStaged(ctx context.Context, p *proposal, c *copiedWrite) error {
	p.data, p.queue, p.cancelled, p.only, p.staged = slices.Clone(p.data), g.proposed.queue, ctx.Done(), c.view, true
	c.large.Submit(staging.Entry{Data: p.data, Reference: p.reference, Proposal: p})
	return p.await()
}

// proposeStaged posts a batch at once, so that its entries share a write of the log.
func (g *Group) proposeStaged(batch []staging.Entry) {
	events := make([]event, len(batch))
	for i, e := range batch {
		events[i].prop = e.Proposal.(*proposal)
	}
	g.post(events...)
}

// stagingPeers makes the pipeline's calls (calls.go).
type stagingPeers struct{ g *Group }

func (s stagingPeers) Push(ctx context.Context, to, next uint64, token copies.Token, enc []byte) error {
	head := append(s.g.newCall(callKeep), token[:]...)
	if next != 0 {
		head = binary.LittleEndian.AppendUint64(append(s.g.newCall(callRelay), token[:]...), next)
	}
	_, err := s.g.net.Call(ctx, to, head, enc)
	return err
}

func (s stagingPeers) Stage(ctx context.Context, to uint64, references []byte) error {
	_, err := s.g.net.Call(ctx, to, s.g.newCall(callStage), references)
	return err
}

// answerRelay pushes the leader's write to the second follower, and keeps a copy too.
func (g *Group) answerRelay(ctx context.Context, token copies.Token, second uint64, enc, reply []byte) ([]byte, error) {
	var op volume.Op
	if err := op.Decode(enc); err != nil {
		return nil, err
	}
	if !g.forwarder.hasGoodLink(second) {
		return nil, errors.New("its link to the other secondary is faulty")
	}
	// The leader cancels the call sooner, unless it has frozen.
	ctx, cancel := context.WithTimeout(flow.With(ctx, flow.ID{Volume: g.ID, File: uint64(op.File)}), longestPush)
	defer cancel()
	if err := (stagingPeers{g}).Push(ctx, second, 0, token, enc); err != nil {
		return nil, err
	}
	return g.forwarder.answerKeep(token, enc, reply)
}

// answerStage needs no check of the caller's leadership: staged data counts only once an equal entry is in the log.
func (g *Group) answerStage(ctx context.Context, references []byte) {
	ctx, cancel := g.view.Load().Within(ctx)
	defer cancel()
	g.storer.Stage(ctx, g.opt.Copies.Lend(references))
}
