package files

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/volume"
)

var _ control.PointHolder = (*Service)(nil)

// WithPoint implements control.PointHolder. The clones keep their data even if the point is deleted.
func (s *Service) WithPoint(ctx context.Context, v replica.Service, point control.FoundPoint, use func(paths []string) error) error {
	setUp, cancel := context.WithTimeout(ctx, stepWait)
	defer cancel()
	paths := []string{}
	for _, d := range point.Disks {
		if point.VolumeOf(d) != v.Volume { // its file ID may be that of another disk here
			return fmt.Errorf("open %s of %s: it is in volume %s: ask for each volume's disks separately", d.Path, point.ID, point.VolumeOf(d))
		}
		t, err := s.reserveTemp(setUp, v.ID, store.HeldPrefix(point.ID))
		if err == nil {
			defer s.releaseTemp(ctx, v, t)
			_, err = s.do(setUp, v.ID, volume.Op{Kind: volume.Clone, File: d.File, Gen: d.Gen, Name: d.Snapshot, File2: t.dir.File, Gen2: t.dir.Gen, Name2: t.name})
		}
		if errors.Is(err, syscall.ENOENT) {
			err = errors.New("it has just expired, or given way to new data: choose another point")
		}
		if err != nil {
			return fmt.Errorf("open %s of %s: %w", d.Path, point.ID, err)
		}
		paths = append(paths, t.path())
	}
	return use(paths)
}
