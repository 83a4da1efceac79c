// Package filecheck reads back the files that a node needs at its next start, and keeps track of those
// that remain damaged. There are two scopes: the node's own files (the small files and the log), and
// the files of one replica.
//
// It must never forget damage that it has not seen repaired. Floor 3.
package filecheck

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/readback"
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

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

// Config holds what a Checker needs from the node.
type Config struct {
	*env.Env
	Cluster  *catalog.Catalog
	Replicas *local.Table
	WAL      *wal.Log // nil on a witness
	Small    *readback.SmallFiles
	DataDir  *pool.Pool // has the node's own files

	Interval time.Duration // between scheduled checks; 0: none
	Repair   bool          // scheduled checks repair what they find
	// Pace returns the pace for one check in a pool, with a lowest rate in bytes per second.
	Pace func(pool string, leastRate int64) readback.Pace
	// HasOtherReplica reports whether another node has the data of a volume.
	HasOtherReplica func(volume.ID) bool
	// ReadFailed returns the function to call once for each file in a pool that turns out to be unreadable.
	ReadFailed func(*pool.Pool) func(error)
}

// Checker runs the checks of the node's own files one at a time, in Run. Those of replicas take turns
// within each pool (replica.go).
type Checker struct {
	Config
	requests chan func()
	damage   atomic.Pointer[[]Damage]

	mu      sync.Mutex
	own     fileCheck                    // only Run changes it, and so reads it without mu
	damaged map[*local.Replica]fileCheck // only the replicas with damage
	turns   map[string]turn              // by pool
}

// New returns a checker that knows of no damage.
func New(c Config) *Checker {
	return &Checker{Config: c, requests: make(chan func()), damaged: map[*local.Replica]fileCheck{}, turns: map[string]turn{}}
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
	return len(c.unrepaired()) > 0 && c.mayRepeat(now)
}

func (c fileCheck) mayRepeat(now time.Duration) bool {
	return c.ended == 0 || now-c.ended >= max(recheckAfter, recheckShare*(c.ended-c.began))
}

// Run runs the checks that verifications request. It also checks the node's own files
// once per Interval, because a node without replicas takes part in no verification. And it repairs
// them when the log has met damage.
func (fc *Checker) Run() {
	ctx := fc.Context()
	opened := fc.Clock()
	t := time.NewTicker(fileCheckPoll)
	defer t.Stop()
	for {
		select {
		case run := <-fc.requests:
			run()
		case <-t.C:
			fc.recheckReplicas(ctx)
			fc.runDueFileChecks(ctx, opened)
		case <-ctx.Done():
			return
		}
	}
}

// runDueFileChecks ignores errors, because a check that has not finished stays due.
func (fc *Checker) runDueFileChecks(ctx context.Context, opened time.Duration) {
	now, own := fc.Clock(), fc.own
	if every := fc.Interval; every > 0 && now-max(opened, own.began) >= every {
		_ = fc.checkOwnFiles(ctx, fc.Repair)
	} else if own.mayRepeat(now) && fc.WAL != nil && fc.WAL.MetDamage() {
		_ = fc.checkOwnFiles(ctx, true)
	} else if own.needsRecheck(now) {
		_ = fc.checkOwnFiles(ctx, own.repair)
	}
}

// Check runs the check that a verification of a volume requests. It returns the files that are or
// were damaged. The replica comes first, because the repair of the log relies on its checkpoint.
func (fc *Checker) Check(ctx context.Context, id volume.ID, req verify.FileRequest) (found []readback.Damage, err error) {
	// The caller's deadline must become a cancellation. Any other error of a checkpoint takes its
	// replica out of service.
	running, cancel := context.WithCancel(fc.Context())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	asked := fc.Clock()
	if g := fc.Replicas.OfVolume(id); g != nil {
		if found, err = fc.checkReplica(running, g, req.Repair); err != nil {
			return nil, err
		}
	}
	var own []readback.Damage
	done := make(chan error, 1)
	run := func() {
		var err error
		own, err = fc.answerForOwnFiles(running, req, asked)
		done <- err
	}
	select {
	case fc.requests <- run:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-fc.Closing():
		return nil, group.ErrClosed
	}
	if err := <-done; err != nil {
		return nil, err
	}
	return append(found, own...), nil
}

// answerForOwnFiles answers a request that arrived at the time asked.
func (fc *Checker) answerForOwnFiles(ctx context.Context, req verify.FileRequest, asked time.Duration) ([]readback.Damage, error) {
	last := fc.own
	recent := last.began > asked || req.Scheduled && last.ended != 0 && asked-last.began < fc.Interval/2
	if recent && len(last.unrepaired()) == 0 {
		return nil, nil
	}
	if err := fc.checkOwnFiles(ctx, req.Repair); err != nil {
		return nil, err
	}
	return fc.own.found, nil
}

// checkOwnFiles checks the files that all volumes of this node share.
func (fc *Checker) checkOwnFiles(ctx context.Context, repair bool) error {
	c := fileCheck{began: fc.Clock(), repair: repair}
	c.found = fc.Small.Check(repair)
	if fc.WAL != nil {
		segments, err := fc.checkLog(ctx, repair)
		if err != nil {
			fc.logFileCheck(fc.DataDir, fileCheck{}, c) // the next check would not find the repaired files again
			return err
		}
		c.found = append(c.found, segments...)
	}
	c.ended = fc.Clock()
	fc.logFileCheck(fc.DataDir, fc.own, c)
	fc.mu.Lock()
	defer fc.mu.Unlock()
	fc.own = c
	fc.publishDamage()
	return nil
}

// logFileCheck logs what has changed between two checks of a scope, whose files are in pool p.
func (fc *Checker) logFileCheck(p *pool.Pool, last, now fileCheck, scope ...any) {
	log, before := fc.Log.With(scope...), last.unrepaired()
	has := func(list []readback.Damage, path string) bool {
		return slices.ContainsFunc(list, func(d readback.Damage) bool { return d.Path == path })
	}
	for _, d := range now.found {
		if !has(before, d.Path) {
			log.Error("a file that this node needs at its next start is damaged", "event", "file-damaged",
				"path", d.Path, "reason", d.Cause, "repair", now.repair)
			if before = append(before, d); d.ReadError != nil {
				fc.ReadFailed(p)(d.ReadError)
			}
		}
	}
	for _, d := range before {
		if !has(now.unrepaired(), d.Path) {
			log.Info("a damaged file is repaired", "event", "file-repaired", "path", d.Path)
		}
	}
}
