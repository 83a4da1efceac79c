package volume

import (
	"math"
	"path"
	"slices"
	"time"
)

// A start that fails activates its images, and deactivates them again without a change. If the activation has
// fenced a node whose guest is still running, that fence protects nothing. This file recognises the case. The
// primary then activates the image for that node again, when its next change arrives (group/fence.go).
//
// The records are only in memory, and never affect the result of Apply. A replica that has lost them keeps the fence.

// These values in the Nodes of an Activate are flags. No node has such a number, so releases up to 0.6.0 ignore them.
const (
	// KeepWriters asks the primary to fence no node.
	KeepWriters uint16 = math.MaxUint16
	// MayLift is set by the primary if the activation fences nodes only because they are unreachable.
	MayLift uint16 = math.MaxUint16 - 1
)

// startTime bounds how long a failed start has its images active, and how long HA repeats a start.
const startTime = 10 * time.Minute

// liftableFence records an activation with MayLift that has fenced nodes. Times are those of operations.
type liftableFence struct {
	nodes []uint16
	at    int64
	ctime int64 // of the image at that time
}

func (l liftableFence) isRecent(now int64) bool { return now-l.at < int64(startTime) }

// afterActivate returns the record after an activation of an image that had the given ctime.
func (l liftableFence) afterActivate(op *Op, fenced []uint16, ctime int64) liftableFence {
	mayLift := slices.Contains(op.Nodes, MayLift)
	switch {
	case mayLift && len(fenced) > 0:
		return liftableFence{fenced, op.Time, ctime}
	case mayLift:
		l.nodes = without(l.nodes, op.Node)
	case len(op.Nodes) > 0 || !slices.Contains(l.nodes, op.Node): // it is a takeover, and not the lift
		l.nodes = nil
	}
	return l
}

func (l liftableFence) afterDeactivate(op *Op) liftableFence {
	if l.nodes = without(l.nodes, op.Node); !l.isRecent(op.Time) {
		l.nodes = nil
	}
	return l
}

// MayLiftFence reports whether only a failed start keeps op.Node from changing op.File. That must also hold for
// the other images of its guest, which are in the same directory. A guest that has run elsewhere may have changed
// just one of them.
func (v *Volume) MayLiftFence(op *Op) bool {
	if !v.hasLiftable.Load() || !v.isLiftable(op.File, op.Gen, op.Node) {
		return false
	}
	dir := path.Dir(v.Paths(op.File)[op.File])
	return dir == "." || !slices.ContainsFunc(v.Images(), func(i Image) bool {
		return path.Dir(i.Path) == dir && slices.Contains(i.Barred, op.Node) && !v.isLiftable(i.File, i.Gen, op.Node)
	})
}

func (v *Volume) isLiftable(id FileID, gen uint32, node uint16) bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	in, e := v.table.find(id, gen)
	if e != OK || in.fence == nil {
		return false
	}
	f := in.fence
	return len(f.writers) == 0 && slices.Contains(f.liftable.nodes, node) && f.liftable.ctime == in.ctime
}

// FencedRecently returns the nodes that a recent start has fenced from an image, even if that fence was lifted. A
// repetition of the start has to fence them again, although they are reachable.
func (v *Volume) FencedRecently(id FileID, gen uint32, now time.Time) []uint16 {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if in, e := v.table.find(id, gen); e == OK && in.fence != nil && in.fence.liftable.isRecent(now.UnixNano()) {
		return in.fence.liftable.nodes
	}
	return nil
}
