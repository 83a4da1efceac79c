package images

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/call"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/internal/remote"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Any replica answers questions about snapshots, once it has applied everything that was
// acknowledged. A node without a replica asks one that has it.
//
//	| kind 1 | volume 8 | JSON, the question |  ->  JSON, the answer

// askReplica runs query on the local replica, or sends a call of that kind to another node.
func askReplica[Q, A any](ctx context.Context, im *Service, v *cluster.Volume, kind byte, query func(*volume.Volume, Q) A, q Q) (out A, err error) {
	if im.Witness {
		return out, env.ErrWitness
	}
	if g := im.Replicas.OfVolume(v.ID); g != nil {
		return queryCurrent(ctx, im, g, kind, query, q)
	}
	body, err := json.Marshal(q)
	if err != nil {
		return out, err
	}
	for try := 0; ; try++ {
		var tooOld error
		for _, id := range v.Replicas {
			raw, err := im.Net.Call(ctx, id, binary.LittleEndian.AppendUint64([]byte{kind}, uint64(v.ID)), body)
			if errors.Is(err, remote.ErrUnknownCall) {
				tooOld = fmt.Errorf("node %s is of an older version, which cannot answer this: upgrade it first", im.Cluster.NodeName(id))
			}
			if err != nil {
				continue
			}
			if err := json.Unmarshal(raw, &out); err != nil {
				return out, fmt.Errorf("node %s sent an invalid answer about snapshots: %w", im.Cluster.NodeName(id), err)
			}
			return out, nil
		}
		if tooOld != nil {
			return out, tooOld
		}
		if err := im.Pause(ctx, try); err != nil {
			return out, fmt.Errorf("no node with a replica of volume %q answers: %w", v.Name, err)
		}
	}
}

// queryCurrent runs query on a local replica that has caught up. One on a full disk never does, so after a second
// the primary is asked instead.
func queryCurrent[Q, A any](ctx context.Context, im *Service, g *local.Replica, kind byte, query func(*volume.Volume, Q) A, q Q) (out A, err error) {
	body, err := json.Marshal(q)
	if err != nil {
		return out, err
	}
	for wait := time.Second; ; wait *= 2 {
		limited, cancel := context.WithTimeout(ctx, wait)
		err := g.CatchUp(limited)
		isBehind := limited.Err() != nil && ctx.Err() == nil
		if cancel(); err == nil {
			return query(g.Volume, q), nil
		} else if !isBehind {
			return out, err
		}
		if v := g.View(); v.Leader != 0 && v.Leader != im.Self {
			leading, cancel := v.Within(ctx)
			raw, err := im.Net.Call(leading, v.Leader, binary.LittleEndian.AppendUint64([]byte{kind}, g.ID), body)
			if cancel(); err == nil && json.Unmarshal(raw, &out) == nil {
				return out, nil
			}
		}
	}
}

// askVolume is askReplica for a volume's ID.
func askVolume[Q, A any](ctx context.Context, im *Service, id volume.ID, kind byte, query func(*volume.Volume, Q) A, q Q) (out A, err error) {
	s := im.Cluster.State()
	v := s.VolumeByID(id)
	if v == nil {
		return out, catalog.ErrNoVolume
	}
	return askReplica(ctx, im, v, kind, query, q)
}

// answerQuery handles askReplica's call from another node.
func answerQuery[Q, A any](ctx context.Context, im *Service, query func(*volume.Volume, Q) A, req, reply []byte) ([]byte, error) {
	if len(req) < 9 {
		return nil, errors.New("call is too short")
	}
	g := im.Replicas.Get(binary.LittleEndian.Uint64(req[1:]))
	if g == nil || g.Volume == nil {
		return nil, fmt.Errorf("%w here", catalog.ErrNoVolume)
	}
	var q Q
	if err := json.Unmarshal(req[9:], &q); err != nil {
		return nil, err
	}
	answer, err := queryCurrent(ctx, im, g, req[0], query, q)
	if err != nil {
		return nil, err
	}
	raw, err := json.Marshal(answer)
	return append(reply, raw...), err
}

// snapshotsAsked is the body of call.Snapshots.
type snapshotsAsked struct {
	Path text.Name `json:"path"`
	Held bool      `json:"held"`
}

// Snapshots lists the snapshots of a volume, oldest first. See replica.Node.Snapshots.
func (im *Service) Snapshots(ctx context.Context, volumeName, path string, held bool) ([]Snapshot, error) {
	v, err := im.Cluster.FindVolume(ctx, volumeName)
	if err != nil {
		return nil, err
	}
	q := snapshotsAsked{Path: text.Name(clean(path)), Held: held}
	all, err := askReplica(ctx, im, v, call.Snapshots, querySnapshots, q)
	if q.Path != "" {
		im.markInherited(ctx, v.ID, string(q.Path), all)
	}
	return all, err
}

func querySnapshots(v *volume.Volume, ask snapshotsAsked) []Snapshot {
	out := []Snapshot{}
	for _, s := range v.Snapshots() {
		if ask.Path != "" && string(ask.Path) != s.Path {
			continue
		}
		one := Snapshot{Name: s.Name, Path: text.Name(s.Path), Removed: s.Removed, Created: time.Unix(0, s.Created).UTC(),
			SizeBytes: s.SizeBytes, UsedBytes: s.UsedBytes, WrittenBytes: s.WrittenBytes, File: s.File, Gen: s.Gen}
		if ask.Held {
			held := v.ExclusiveBytes(volume.FileRef{File: s.File, Gen: s.Gen}, s.Name)
			one.HeldBytes = &held
		}
		out = append(out, one)
	}
	return out
}

// changesAsked is the body of call.Changes.
type changesAsked struct {
	From, To volume.SnapshotRef
	Offset   uint64
}

// Changes returns a part of the difference between two snapshots of the image at path
// (volume.Volume.Changes). See replica.Node.Changes.
func (im *Service) Changes(ctx context.Context, volumeName, path, from, to string, offset uint64) (volume.Changes, error) {
	v, err := im.Cluster.FindVolume(ctx, volumeName)
	if err != nil {
		return volume.Changes{}, err
	}
	path = clean(path)
	all, err := im.Snapshots(ctx, volumeName, "", false)
	if err != nil {
		return volume.Changes{}, err
	}
	missing := func(name string) error {
		return fmt.Errorf("image %s in volume %q: %w: %q (see trinas image snapshots and trinas points)", path, volumeName, ErrNoSnapshot, name)
	}
	var refs []volume.SnapshotRef
	for _, name := range []string{from, to} {
		s := findSnapshot(all, name, path)
		if s == nil {
			return volume.Changes{}, missing(name)
		}
		refs = append(refs, volume.SnapshotRef{File: s.File, Gen: s.Gen, Name: name})
	}
	changes, err := im.ChangesBetween(ctx, v.ID, refs[0], refs[1], offset)
	if errors.Is(err, ErrNoSnapshot) {
		err = missing(from + " or " + to)
	}
	return changes, err
}

// ChangesBetween is Changes for snapshots of any two files. See replica.Node.ChangesBetween.
func (im *Service) ChangesBetween(ctx context.Context, id volume.ID, from, to volume.SnapshotRef, offset uint64) (volume.Changes, error) {
	changes, err := askVolume(ctx, im, id, call.Changes, queryChanges, changesAsked{from, to, offset})
	if err != nil || changes == nil {
		return volume.Changes{}, cmp.Or(err, ErrNoSnapshot)
	}
	return *changes, nil
}

// queryChanges returns nil if a snapshot is missing.
func queryChanges(v *volume.Volume, ask changesAsked) *volume.Changes {
	if changes, errno := v.Changes(ask.From, ask.To, ask.Offset); errno == volume.OK {
		return &changes
	}
	return nil
}

// SnapshotsNamed is volume.Volume.SnapshotsNamed, as of everything that was acknowledged before the
// call.
func (im *Service) SnapshotsNamed(ctx context.Context, id volume.ID, prefix string) ([]volume.NamedSnapshot, error) {
	return askVolume(ctx, im, id, call.Named, querySnapshotsNamed, prefix)
}

func querySnapshotsNamed(v *volume.Volume, prefix string) []volume.NamedSnapshot {
	return v.SnapshotsNamed(prefix)
}

// closestAsked is the body of call.Closest.
type closestAsked struct {
	To    volume.SnapshotRef
	Names []string
}

// ClosestSnapshot is volume.Volume.Closest, as of everything that was acknowledged before the call.
func (im *Service) ClosestSnapshot(ctx context.Context, id volume.ID, to volume.SnapshotRef, names []string) (*volume.NamedSnapshot, error) {
	return askVolume(ctx, im, id, call.Closest, queryClosest, closestAsked{to, names})
}

func queryClosest(v *volume.Volume, ask closestAsked) *volume.NamedSnapshot {
	return v.Closest(ask.To, ask.Names)
}

// Answer handles the calls of askReplica and askHold.
func (im *Service) Answer(ctx context.Context, req, reply []byte) ([]byte, error) {
	switch req[0] {
	case call.Snapshots:
		return answerQuery(ctx, im, querySnapshots, req, reply)
	case call.Changes:
		return answerQuery(ctx, im, queryChanges, req, reply)
	case call.Hold:
		return im.answerHold(ctx, req, reply)
	case call.Named:
		return answerQuery(ctx, im, querySnapshotsNamed, req, reply)
	}
	return answerQuery(ctx, im, queryClosest, req, reply)
}
