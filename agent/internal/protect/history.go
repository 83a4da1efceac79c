package protect

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

// history holds the points and the trash of the cluster's volumes.
type history struct {
	points map[string][]point // by guest; those of one home in the order of its log
	trash  []store.Snapshot   // those of one volume in the order of its log
	// remains are the snapshots of points that are not whole: such a point was not completed, or a part of
	// it has given way.
	remains []point
	order   map[volume.ID]map[string]int // by name: grows with the position in the volume's log
	named   map[fileKey][]string         // the names of the snapshots that users have taken of each file
	unknown map[volume.ID]error          // the volumes that have not answered
}

// history reads all volumes. It fails only if one of those in required does not answer.
func (s *Service) history(ctx context.Context, required ...guestVolume) (history, error) {
	h := history{points: map[string][]point{}, order: map[volume.ID]map[string]int{}, named: map[fileKey][]string{}, unknown: map[volume.ID]error{}}
	found := map[string]*point{}
	for _, v := range s.client.Volumes() {
		read := func(ctx context.Context) error { return h.read(ctx, v, found) }
		if slices.ContainsFunc(required, func(r guestVolume) bool { return r.ID == v.ID }) {
			if err := read(ctx); err != nil {
				return h, err
			}
		} else if err := v.Briefly(ctx, read); err != nil {
			h.unknown[v.ID] = err
		}
	}
	for _, id := range slices.Sorted(maps.Keys(found)) {
		if p := found[id]; p.home.ID != 0 && (len(p.volumes) >= p.parts || len(h.unknown) > 0) {
			h.points[p.guest] = append(h.points[p.guest], *p)
		} else {
			h.remains = append(h.remains, *p)
		}
	}
	for _, points := range h.points {
		slices.SortFunc(points, func(a, b point) int {
			return cmp.Or(cmp.Compare(a.home.ID, b.home.ID), cmp.Compare(h.order[a.home.ID][a.ID], h.order[b.home.ID][b.ID]))
		})
	}
	return h, ctx.Err()
}

// historyOf is history that requires the volume with a name, or all volumes if that is "".
func (s *Service) historyOf(ctx context.Context, name string) (history, error) {
	volumes, err := s.openAll(ctx, name)
	if err != nil {
		return history{}, err
	}
	return s.history(ctx, volumes...)
}

// read adds one volume. found has the points so far, whole or not.
func (h *history) read(ctx context.Context, v store.Volume, found map[string]*point) error {
	records, err := v.List(ctx, pointsDir)
	if err != nil {
		return err
	}
	all, err := v.Node.Snapshots(ctx, v.Name, "", false) // unlike v.Snapshots, it knows what was written in between
	if err != nil {
		return err
	}
	recorded := map[string]bool{}
	for _, f := range records {
		recorded[f.Name] = f.SizeBytes > 0
	}
	h.order[v.ID] = map[string]int{}
	for i, each := range all {
		s := store.Snapshot{In: v, File: each.File, Gen: each.Gen, Name: each.Name,
			Path: []byte(each.Path), Removed: each.Removed, Created: each.Created.UnixNano(), UsedBytes: each.UsedBytes, WrittenBytes: each.WrittenBytes}
		h.order[v.ID][s.Name] = i
		if found[s.Name] == nil {
			if p, ok := parsePoint(s.Name); ok {
				found[s.Name] = &p
			}
		}
		switch p := found[s.Name]; {
		case p != nil:
			if p.add(s); !p.isComposite || recorded[s.Name] {
				p.home, p.Time = v, s.Time()
			}
		case strings.HasPrefix(s.Name, volume.TrashPrefix):
			h.trash = append(h.trash, s)
		case !volume.IsAutomatic(s.Name):
			h.named[keyOf(s)] = append(h.named[keyOf(s)], s.Name)
		}
	}
	return nil
}

func keyOf(s store.Snapshot) fileKey { return fileKey{s.In.ID, s.File} }

// pointsAt returns those of a guest's points whose home is a volume.
func (h history) pointsAt(home volume.ID, guest string) []point {
	return slices.DeleteFunc(slices.Clone(h.points[guest]), func(p point) bool { return p.home.ID != home })
}

// trashIn returns the trash of one volume.
func (h history) trashIn(id volume.ID) []store.Snapshot {
	return slices.DeleteFunc(slices.Clone(h.trash), func(s store.Snapshot) bool { return s.In.ID != id })
}

// trashed returns a file's snapshot in the trash, or nil.
func (h history) trashed(file fileKey) *store.Snapshot {
	if at := slices.IndexFunc(h.trash, func(s store.Snapshot) bool { return keyOf(s) == file }); at >= 0 {
		return &h.trash[at]
	}
	return nil
}

// has reports whether a volume has snapshots of that name.
func (h history) has(in volume.ID, name string) bool {
	_, found := h.order[in][name]
	return found
}

// inTimeOrder merges the points of several homes by their times. Each home's keep their order, because a
// clock may have been wrong.
func inTimeOrder(lists [][]point) (merged []point) {
	for lists = slices.Clone(lists); ; {
		if lists = slices.DeleteFunc(lists, func(l []point) bool { return len(l) == 0 }); len(lists) == 0 {
			return merged
		}
		oldest := 0
		for i, l := range lists {
			if l[0].Time.Before(lists[oldest][0].Time) {
				oldest = i
			}
		}
		merged, lists[oldest] = append(merged, lists[oldest][0]), lists[oldest][1:]
	}
}

// absence returns the error of a volume that has not answered, or nil.
func (h history) absence() error {
	if len(h.unknown) == 0 {
		return nil
	}
	return h.unknown[slices.Min(slices.Collect(maps.Keys(h.unknown)))]
}
