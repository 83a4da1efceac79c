package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/replica/text"
)

var _ control.PointReader = (*Service)(nil)

// FindPoint implements control.PointReader. It refuses the images that a restore would refuse.
func (s *Service) FindPoint(ctx context.Context, req control.RestoreRequest) (out control.FoundPoint, err error) {
	if err := protect.CheckGuest(req.Guest, false); err != nil {
		return out, err
	}
	m, err := s.findMirror(ctx, req.Mirror)
	if err != nil {
		return out, err
	}
	if out, err = m.findPoint(ctx, req); err != nil {
		return out, fmt.Errorf("guest %s/%s: %w", m.settings.Name, req.Guest, err)
	}
	return out, nil
}

func (m mirror) findPoint(ctx context.Context, req control.RestoreRequest) (out control.FoundPoint, err error) {
	shelf, err := m.readShelf(ctx, req.Guest)
	if err != nil {
		return out, err
	}
	copies, err := shelf.copiesUntil(req)
	if err != nil {
		return out, err
	}
	from := newest(copies)
	saved, err := m.readCopy(ctx, from)
	if err != nil {
		return out, err
	}
	links, err := checkImages(ctx, from, saved.Disks)
	if err != nil {
		return out, err
	}
	out = control.FoundPoint{Guest: req.Guest, Mirror: m.settings.Name, Volume: m.Name, ID: from.name, Time: from.time}
	for i, d := range saved.Disks {
		snapshot := from.disk(d.Path)
		out.Disks = append(out.Disks, control.PointDisk{Volume: snapshot.In.Name, SourceVolume: d.Volume, Path: text.Name(d.pathInVolume()),
			Key: protect.KeyOf(saved.Config, d.Source), Backing: links[i].isBacking,
			File: snapshot.File, Gen: snapshot.Gen, Snapshot: from.name})
	}
	out.Absent = protect.AbsentDisks(saved.Config, out.Disks)
	return out, nil
}

// readCopy reads and checks the manifest that the source has sent.
func (m mirror) readCopy(ctx context.Context, from point) (saved manifest, err error) {
	if err = m.Read(ctx, m.path(copiesDir, from.guest, from.id), &saved); errors.Is(err, store.ErrNoRecord) {
		return saved, fmt.Errorf("%s: %w: choose another copy", from.name, err)
	}
	return saved, cmp.Or(err, saved.check())
}

// RecordTest implements control.PointReader.
func (s *Service) RecordTest(ctx context.Context, test control.TestedGuest) error {
	m, err := s.findMirror(ctx, test.Mirror)
	if err != nil {
		return err
	}
	return s.Protect.StoreTest(ctx, m.Volume, m.id, test)
}

// withTests adds the last tests to a mirror's state. The source is not told of them.
func (p pair) withTests(m control.Mirror) control.Mirror {
	for i, g := range m.Guests {
		m.Guests[i].LastTest = protect.LastTest(p.Volume, p.id, g.Guest)
	}
	return m
}
