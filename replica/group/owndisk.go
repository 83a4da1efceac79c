package group

import (
	"context"
	"errors"
	"slices"

	"trinas/replica/internal/diskhealth"
	"trinas/replica/volume"
)

// A disk that spins up or meets a bad sector gives no answer for many seconds, and then works again. Its
// replicas stay open meanwhile, and the leadership moves away (Host.SlowLog). With Options.OwnDisk, requests
// that are reading the disk follow it: they read in a goroutine of their own, which they can leave behind.

// errLeftBehind means that a read of the volume's disk is no longer waited for.
var errLeftBehind = errors.New("the volume's disk has not answered in time")

// awaitRead calls read, which may wait for the volume's disk. It returns errLeftBehind once ctx or the view has
// ended, and also once the disk is stalled, unless no other member can answer in this view. read may then still be
// running, so it must use no memory that the caller touches afterwards.
func (g *Group) awaitRead(ctx context.Context, isOnlySource bool, read func() error) error {
	if !g.opt.OwnDisk {
		return read()
	}
	v := g.view.Load()
	var stall <-chan struct{}
	if !isOnlySource {
		stall = g.opt.DiskHealth.Stall()
	}
	if isClosed(stall) || !g.readers.enter() { // a resync must wait for a read that is left behind
		return errLeftBehind
	}
	results := make(chan error, 1)
	go func() {
		defer g.readers.leave()
		results <- read()
	}()
	select {
	case err := <-results:
		return err
	case <-ctx.Done():
	case <-v.ended():
	case <-stall:
	}
	return errLeftBehind
}

// queryOwnDisk is queryLocal for an operation that reads data, in a group with Options.OwnDisk.
func (g *Group) queryOwnDisk(ctx context.Context, op *volume.Op, res *volume.Result) error {
	buffer, _ := g.readBuffers.Get().(*[]byte)
	if buffer == nil {
		buffer = new([]byte)
	}
	own, ownResult := *op, new(volume.Result)
	own.Data, own.Cred.Groups = *buffer, slices.Clone(op.Cred.Groups)
	err := g.awaitRead(ctx, g.Leads(), func() error { return g.queryVolume(&own, ownResult, g.repairUnattended) })
	if err == errLeftBehind {
		return ErrNotPrimary
	}
	if err == nil {
		if *res = *ownResult; res.Data != nil {
			*buffer, res.Data = res.Data, append(op.Data[:0], res.Data...)
		}
	}
	g.readBuffers.Put(buffer)
	return err
}

// repairUnattended is repairBlock for a read that may have been left behind. A sector that takes long to fail would
// otherwise never be rewritten.
func (g *Group) repairUnattended(bad *volume.BadBlock) error {
	ctx, cancel := context.WithTimeout(g.ctx, diskhealth.RecoveryLimit)
	defer cancel()
	return g.repairBlock(ctx, bad)
}

// prepare calls Volume.Prepare for a write, or returns errLeftBehind.
func (g *Group) prepare(ctx context.Context, op *volume.Op) (changed bool, err error) {
	own, ownChanged := *op, false // Prepare uses only the length of the data
	err = g.awaitRead(ctx, true, func() (err error) {
		ownChanged, err = g.Volume.Prepare(&own)
		return err
	})
	if err == errLeftBehind {
		return false, err
	}
	op.Fill = own.Fill
	return ownChanged, err
}

// resolveEntry calls Volume.ResolveEntry, or returns errLeftBehind. The Raft loop must stay free to hand over
// the leadership.
func (g *Group) resolveEntry(e volume.Entry) ([]byte, error) {
	var data []byte
	err := g.awaitRead(g.ctx, false, func() (err error) {
		data, err = g.Volume.ResolveEntry(e)
		return err
	})
	if err != nil {
		return nil, err
	}
	return data, nil
}
