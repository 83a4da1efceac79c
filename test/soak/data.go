package main

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"trinas/test/lab"
	"trinas/test/soak/noise"
)

const scratchDiskBytes = 8 << 20

func (s *soak) importData(ctx context.Context, n *lab.Node, m diskImage, data noise.Data) error {
	ctx, cancel := context.WithTimeout(ctx, s.bulkLimit())
	defer cancel()
	return n.Pipe(ctx, data.Reader(), nil, "image", "import", m.volume, m.path, "-", "--raw", "--size", fmt.Sprint(data.SizeBytes))
}

// checkData exports an image, and compares it with the data that was imported.
func (s *soak) checkData(ctx context.Context, n *lab.Node, m diskImage, data noise.Data) error {
	ctx, cancel := context.WithTimeout(ctx, s.bulkLimit())
	defer cancel()
	r, w := io.Pipe()
	exported := make(chan error, 1)
	go func() {
		err := n.Pipe(ctx, nil, w, "image", "export", m.volume, m.path, "-")
		w.CloseWithError(err)
		exported <- err
	}()
	err := data.Check(r)
	r.Close()
	if err = cmp.Or(err, <-exported); err != nil {
		return fmt.Errorf("%s on %s: %w", m.path, n.Name, err)
	}
	return nil
}

// useTrash creates a disk, removes it, restores it from the trash and checks it. It then leaves the
// disk to expire in the trash during the next faults.
func (s *soak) useTrash(ctx context.Context) error {
	n := s.office.Nodes[len(s.faults)%s.dataNodes()]
	m := diskImage{volumes[len(s.faults)/officeNodes%len(volumes)].name, diskPath(bulkGuest, scratchDisk)}
	data := noise.Data{Name: fmt.Sprintf("scratch disk %d", len(s.faults)), SizeBytes: scratchDiskBytes}
	remove := []string{"image", "rm", m.volume, m.path, "--yes"}
	if err := s.importData(ctx, n, m, data); err != nil {
		return err
	}
	if err := s.commands(ctx, n, remove, []string{"trash", "restore", m.volume, m.path}); err != nil {
		return err
	}
	if err := s.checkData(ctx, n, m, data); err != nil {
		return err
	}
	return s.commands(ctx, n, remove)
}
