package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/call"
	"trinas/replica/internal/readback"
	"trinas/replica/internal/remote"
	"trinas/replica/internal/status"
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
)

// This file connects the node to internal/verify, which compares and repairs replicas.

type (
	// VerifyState is the state of a verification.
	VerifyState = verify.State
	// VerifyStatus describes a volume's running or last verification.
	VerifyStatus = verify.Status
	// VerifyFinding is a range of a file that is not the same on all replicas.
	VerifyFinding = verify.Finding
	// VerifyRequest starts a verification, or stops the running one.
	VerifyRequest = verify.Request
	// BadBlocks lists the bytes of a volume that no reachable replica can supply.
	BadBlocks = status.BadBlocks
	// BadRange is a run of such bytes in one file.
	BadRange = status.BadRange
)

// The states of a verification.
const (
	VerifyNever   = verify.Never
	VerifyRunning = verify.Running
	VerifyPaused  = verify.Paused // waiting for a replica
	VerifyDone    = verify.Done
	VerifyStopped = verify.Stopped // by the admin
)

// Values of VerifyFinding.What, besides volume.PartMissing and volume.PartUnreadable.
const (
	FoundDiffers    = verify.FoundDiffers
	FoundChecksums  = verify.FoundChecksums
	FoundTable      = verify.FoundTable
	FoundNoMajority = verify.FoundNoMajority
	FoundFile       = verify.FoundFile
)

// ReplacedDir is the directory of a volume in which a repair keeps the bytes that it replaces.
const ReplacedDir = verify.ReplacedDir

// Verify starts or stops the verification of a volume, and returns once a majority has synced that request.
// A verification that is running continues in place of a new one, unless only the new one repairs.
// VolumeStatus.Verify shows the progress.
func (n *Node) Verify(ctx context.Context, name string, req VerifyRequest) error {
	v, err := n.cluster.FindVolume(ctx, name)
	if err != nil {
		return err
	}
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}
	for try := 0; ; try++ {
		primary := n.primaryOf(ctx, v)
		switch g := n.replicas.Get(uint64(v.ID)); {
		case primary == n.id && g != nil:
			err = n.verifier.Request(ctx, &g.Verify, req)
		case primary != n.id && primary != 0:
			_, err = n.net.Call(ctx, primary, verify.StartCall(v.ID), body)
		default:
			err = remote.ErrPrimaryChanged
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, remote.ErrPrimaryChanged) && (call.IsRemote(err) || primary == n.id) {
			return fmt.Errorf("verify volume %q: %w", name, err)
		}
		if err := n.env.Pause(ctx, try); err != nil {
			return fmt.Errorf("verify volume %q: it has no primary: %w", name, err)
		}
	}
}

// VerifyRateFor returns the bytes per second at which dataBytes are verified in half of interval.
// An interval of 0 counts as a week. See Options.VerifyRateFollowsData.
func VerifyRateFor(dataBytes uint64, interval time.Duration) int64 {
	return verify.RateFor(dataBytes, interval)
}

// verifyHost is the node as a verify.Host.
type verifyHost struct{ *Node }

func (h verifyHost) Replicas() (all []*verify.Replica) {
	for _, g := range h.replicas.List() {
		all = append(all, &g.Verify)
	}
	return all
}

func (h verifyHost) Replica(id uint64) *verify.Replica {
	if g := h.replicas.Get(id); g != nil {
		return &g.Verify
	}
	return nil
}

func (h verifyHost) Volume(id volume.ID) *cluster.Volume {
	s := h.cluster.State()
	return s.VolumeByID(id)
}

func (h verifyHost) NodeName(node uint64) string   { return h.cluster.NodeName(node) }
func (h verifyHost) Connection(node uint64) uint64 { return h.peers.Connection(node) }
func (h verifyHost) Go(f func())                   { h.env.Go(f) }

func (h verifyHost) Context() context.Context { return h.env.Context() }

// GuestWork counts all writes for the default pool, because it has the log.
func (h verifyHost) GuestWork(pool string) (n uint64) {
	for _, g := range h.replicas.List() {
		if g.Pool.Name == pool {
			c := g.Counts()
			n += c.Reads + c.NearReads
		}
		if g.Pool.Name == pool || pool == DefaultPool {
			n += g.Pool.GuestBytes.Load()
		}
	}
	return n
}

func (h verifyHost) Backoff(ctx context.Context, try int) error { return h.env.Pause(ctx, try) }

func (h verifyHost) CheckFiles(ctx context.Context, id volume.ID, req verify.FileRequest) ([]readback.Damage, error) {
	return h.files.Check(ctx, id, req)
}

// DamagedNodes implements verify.Host.
func (h verifyHost) DamagedNodes() (nodes []uint64) {
	for _, m := range h.cluster.State().Nodes {
		if r, _ := h.peers.Recent(m.ID); r.Damage != "" || m.ID == h.id && h.files.Summary() != "" {
			nodes = append(nodes, m.ID)
		}
	}
	return nodes
}
