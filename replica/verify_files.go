package replica

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/local"
	"trinas/replica/internal/readback"
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
)

// This file reads back the files that the node needs at its next start, and keeps track of those
// that remain damaged. There are two scopes: the node's own files (the small files and the log),
// and the files of one replica.

const (
	// fileCheckPoll is how often the node looks for a check that is due.
	fileCheckPoll = 5 * time.Second
	// A scope with damaged files is checked again after recheckShare times the duration of its last
	// check, and at least after recheckAfter. The repair may work by then, or a regular write may
	// have replaced the file.
	recheckAfter = 30 * time.Second
	recheckShare = 10
	// minFileCheckRate, in bytes per second, overrides a lower limit of the verification. The check
	// starts over when the primary changes, so it must end within minutes even for a full log.
	minFileCheckRate = 32 << 20
)

// fileChecks is the state of the checks. They run one at a time, in fileCheckLoop.
type fileChecks struct {
	small    *readback.SmallFiles
	requests chan func(ctx context.Context)
	damage   atomic.Pointer[[]knownDamage]

	// Only fileCheckLoop uses these.
	own      fileCheck
	replicas map[*local.Replica]fileCheck // only those with damage
	pace     group.RateLimiter
}

// fileCheck is the last check of one scope. Times are on the node's clock.
type fileCheck struct {
	began, ended time.Duration
	repair       bool
	found        []readback.Damage
}

// unrepaired returns the files that are still damaged.
func (c fileCheck) unrepaired() []readback.Damage {
	return slices.DeleteFunc(slices.Clone(c.found), func(d readback.Damage) bool { return d.Repaired })
}

func (c fileCheck) needsRecheck(now time.Duration) bool {
	return len(c.unrepaired()) > 0 && now-c.ended >= max(recheckAfter, recheckShare*(c.ended-c.began))
}

// fileCheckLoop runs the checks that verifications request. It also checks the node's own files
// once per VerifyInterval, because a node without replicas takes part in no verification.
func (n *Node) fileCheckLoop() {
	ctx := n.env.Context()
	n.files.replicas = map[*local.Replica]fileCheck{}
	opened := n.opt.Clock()
	t := time.NewTicker(fileCheckPoll)
	defer t.Stop()
	for {
		select {
		case run := <-n.files.requests:
			run(ctx)
		case <-t.C:
			n.runDueFileChecks(ctx, opened)
		case <-ctx.Done():
			return
		}
	}
}

// runDueFileChecks ignores errors, because a check that has not finished stays due.
func (n *Node) runDueFileChecks(ctx context.Context, opened time.Duration) {
	now, own := n.opt.Clock(), n.files.own
	if every := n.opt.VerifyInterval; every > 0 && now-max(opened, own.began) >= every {
		_ = n.checkOwnFiles(ctx, n.opt.VerifyRepair)
	} else if own.needsRecheck(now) {
		_ = n.checkOwnFiles(ctx, own.repair)
	}
	for g, last := range n.files.replicas {
		if n.replicas.Get(g.ID) != g { // removed, or out of service and reported as such
			delete(n.files.replicas, g)
			n.publishDamage()
		} else if last.needsRecheck(now) {
			_, _ = n.checkReplicaFiles(ctx, g, last.repair)
		}
	}
}

// CheckFiles implements verify.Host.
func (h verifyHost) CheckFiles(ctx context.Context, id volume.ID, req verify.FileRequest) ([]readback.Damage, error) {
	var found []readback.Damage
	asked, done := h.opt.Clock(), make(chan error, 1)
	run := func(open context.Context) {
		// The caller's deadline must become a cancellation. Any other error of a checkpoint takes
		// its replica out of service.
		running, cancel := context.WithCancel(open)
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		var err error
		found, err = h.checkFiles(running, id, req, asked)
		done <- err
	}
	select {
	case h.files.requests <- run:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-h.env.Closing():
		return nil, ErrClosed
	}
	err := <-done
	return found, err
}

// checkFiles answers a request that arrived at the time asked. The replica comes first, because the
// repair of the log relies on its checkpoint.
func (n *Node) checkFiles(ctx context.Context, id volume.ID, req verify.FileRequest, asked time.Duration) (found []readback.Damage, err error) {
	if g := n.replicas.OfVolume(id); g != nil {
		if found, err = n.checkReplicaFiles(ctx, g, req.Repair); err != nil {
			return nil, err
		}
	}
	last := n.files.own
	recent := last.began > asked || req.Scheduled && last.ended != 0 && asked-last.began < n.opt.VerifyInterval/2
	if recent && len(last.unrepaired()) == 0 {
		return found, nil
	}
	if err := n.checkOwnFiles(ctx, req.Repair); err != nil {
		return nil, err
	}
	return append(found, n.files.own.found...), nil
}

// checkOwnFiles checks the files that all volumes of this node share.
func (n *Node) checkOwnFiles(ctx context.Context, repair bool) error {
	c := fileCheck{began: n.opt.Clock(), repair: repair}
	c.found = n.files.small.Check(repair)
	if !n.IsWitness() {
		segments, err := n.checkLog(ctx, repair)
		if err != nil {
			n.logFileCheck(fileCheck{}, c) // the next check would not find the repaired files again
			return err
		}
		c.found = append(c.found, segments...)
	}
	c.ended = n.opt.Clock()
	n.logFileCheck(n.files.own, c)
	n.files.own = c
	n.publishDamage()
	return nil
}

// checkReplicaFiles checks the files of one replica, except for its objects.
func (n *Node) checkReplicaFiles(ctx context.Context, g *local.Replica, repair bool) (_ []readback.Damage, err error) {
	c := fileCheck{began: n.opt.Clock(), repair: repair}
	if c.found, err = g.Volume.ReadBack(ctx, repair, n.paceFileCheck()); err != nil {
		return nil, err
	}
	c.ended = n.opt.Clock()
	n.logFileCheck(n.files.replicas[g], c, "volume", g.Name)
	if n.files.replicas[g] = c; len(c.unrepaired()) == 0 {
		delete(n.files.replicas, g)
	}
	n.publishDamage()
	// A checkpoint that fails breaks the volume, and an idle group would not notice.
	if err := g.Volume.Failure(); err != nil && !errors.Is(err, volume.ErrClosed) && g.Failure() == nil {
		g.Fail(err)
	}
	return c.found, nil
}

func (n *Node) paceFileCheck() readback.Pace {
	rate := n.verifier().Rate()
	if rate != 0 {
		rate = max(rate, minFileCheckRate)
	}
	return func(ctx context.Context, bytes int) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return n.files.pace.Wait(ctx, bytes, rate)
	}
}

// logFileCheck logs what has changed between two checks of a scope.
func (n *Node) logFileCheck(last, now fileCheck, scope ...any) {
	log, before := n.log.With(scope...), last.unrepaired()
	has := func(list []readback.Damage, path string) bool {
		return slices.ContainsFunc(list, func(d readback.Damage) bool { return d.Path == path })
	}
	for _, d := range now.found {
		if !has(before, d.Path) {
			log.Error("a file that this node needs at its next start is damaged", "event", "file-damaged",
				"path", d.Path, "reason", d.Cause, "repair", now.repair)
			before = append(before, d)
		}
	}
	for _, d := range before {
		if !has(now.unrepaired(), d.Path) {
			log.Info("a damaged file is repaired", "event", "file-repaired", "path", d.Path)
		}
	}
}
