package expiry

import (
	"context"
	"regexp"
	"strings"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// Deletions for space are recorded in the volume's settings. So the health of every node shows them, also
// after a restart.

const reportEvery = 10 * time.Second

// guestOf finds a guest's number in the name of a point, or in the path of a disk.
var guestOf = regexp.MustCompile(`^(?:` + PointPrefix + `|images/)([0-9]{1,9})[-/]`)

// unreported holds the deletions that are not in the settings yet.
type unreported struct {
	mu sync.Mutex
	by map[volume.ID]status.Released
}

func (u *unreported) add(id volume.ID, r status.Released) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.by == nil {
		u.by = map[volume.ID]status.Released{}
	}
	u.by[id] = u.by[id].Plus(r)
}

func (u *unreported) take() (all map[volume.ID]status.Released) {
	u.mu.Lock()
	defer u.mu.Unlock()
	all, u.by = u.by, nil
	return all
}

func (x *Expirer) noteDeleted(id volume.ID, deleted []volume.SnapshotInfo) {
	now := x.WallClock().Unix()
	r := status.Released{First: now, Last: now}
	for i, s := range deleted {
		switch {
		case i > 0 && s.Name == deleted[i-1].Name:
			continue
		case strings.HasPrefix(s.Name, volume.TrashPrefix):
			r.Trash++
		case strings.HasPrefix(s.Name, PointPrefix):
			r.Points++
		default:
			r.Holds++
		}
		r.Newest = max(r.Newest, time.Unix(0, s.Created).Unix())
		for _, name := range []string{s.Name, s.Path} {
			if m := guestOf.FindStringSubmatch(name); m != nil {
				r.Guests = append(r.Guests, m[1])
				break
			}
		}
	}
	x.unreported.add(id, r)
}

// report leaves what it cannot store to its next call.
func (x *Expirer) report(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reportEvery)
	defer cancel()
	for id, r := range x.unreported.take() {
		state := x.Cluster.State()
		v := state.VolumeByID(id)
		if v == nil {
			continue
		}
		if err := x.ChangeSetting(ctx, v.Name, cluster.ReleasedSetting, status.ReleasedOf(v).Plus(r).Encode()); err != nil {
			x.Log.Debug("cannot record a deletion for space yet", "volume", v.Name, "err", err)
			x.unreported.add(id, r)
		}
	}
}
