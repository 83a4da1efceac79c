package images

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"trinas/replica/internal/call"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/remote"
	"trinas/replica/volume"
)

// This file asks a volume's primary to hold back the changes of some files (across.go).

// holdAsked is the body of call.Hold. Without files, it releases the hold.
//
//	| kind 1 | volume 8 | JSON, holdAsked |  ->  | outcome 1 |
type holdAsked struct {
	ID    uint64          `json:"id"`
	Files []volume.FileID `json:"files,omitempty"`
}

// The outcomes of call.Hold.
const (
	holdDone = iota
	holdNotPrimary
	holdRefused
)

// writeHold is a hold that a node may have begun.
type writeHold struct {
	volume   volume.ID
	id, node uint64 // node 0: none was asked
	isOlder  bool   // that node knows no holds
}

// hold has a part's primary hold back its changes. It fills in h, also if it fails.
func (im *Service) hold(ctx context.Context, p SnapshotPart, h *writeHold) error {
	state := im.Cluster.State()
	v := state.VolumeByID(p.Volume)
	if v == nil {
		return catalog.ErrNoVolume
	}
	nodes := state.DataNodes(v.Replicas)
	if g := im.Replicas.OfVolume(p.Volume); g != nil && g.Leader() != 0 {
		nodes = []uint64{g.Leader()}
	}
	asked := holdAsked{ID: rand.Uint64()}
	for _, f := range p.Files {
		asked.Files = append(asked.Files, f.File)
	}
	older := uint64(0)
	for _, node := range nodes {
		*h = writeHold{volume: p.Volume, id: asked.ID, node: node}
		switch outcome, err := im.askHold(ctx, *h, asked); {
		case errors.Is(err, remote.ErrUnknownCall):
			older = node
		case err != nil || outcome == holdNotPrimary:
		case outcome == holdDone:
			return nil
		default:
			return fmt.Errorf("%w, because its writes in volume %s were paused a moment ago: try again in a minute", ErrNoCommonMoment, v.Name)
		}
	}
	if older == 0 {
		return fmt.Errorf("%w, because the primary of volume %s is changing or does not answer: see trinas status", ErrNoCommonMoment, v.Name)
	}
	*h = writeHold{node: older, isOlder: true} // the snapshot succeeds if the guest is idle
	return nil
}

func (im *Service) release(ctx context.Context, h writeHold) error {
	if h.node == 0 || h.isOlder {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second) // the hold has ended by then
	defer cancel()
	_, err := im.askHold(ctx, h, holdAsked{ID: h.id})
	return err
}

func (im *Service) askHold(ctx context.Context, h writeHold, asked holdAsked) (outcome byte, err error) {
	if h.node == im.Self {
		return im.holdHere(ctx, h.volume, asked), nil
	}
	body, err := json.Marshal(asked)
	if err != nil {
		return 0, err
	}
	reply, err := im.Net.Call(ctx, h.node, binary.LittleEndian.AppendUint64([]byte{call.Hold}, uint64(h.volume)), body)
	if err != nil || len(reply) != 1 {
		return 0, cmp.Or(err, errors.New("the answer about a hold is invalid"))
	}
	return reply[0], nil
}

func (im *Service) answerHold(ctx context.Context, req, reply []byte) ([]byte, error) {
	var asked holdAsked
	if len(req) < 9 || json.Unmarshal(req[9:], &asked) != nil || len(asked.Files) > volume.MaxTogether {
		return nil, errors.New("the request for a hold is invalid")
	}
	return append(reply, im.holdHere(ctx, volume.ID(binary.LittleEndian.Uint64(req[1:])), asked)), nil
}

func (im *Service) holdHere(ctx context.Context, id volume.ID, asked holdAsked) (outcome byte) {
	g := im.Replicas.OfVolume(id)
	switch {
	case g == nil:
		return holdNotPrimary
	case len(asked.Files) == 0:
		g.ReleaseWrites(asked.ID)
	case !g.Leads():
		return holdNotPrimary
	case g.HoldWrites(ctx, asked.ID, asked.Files) != nil:
		return holdRefused
	}
	return holdDone
}
