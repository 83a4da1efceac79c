package inside

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/agent/drill"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/test/lab"
)

// LedgerBytes is the size of the disk that never loses a write. Each guest has a block there, which begins
// with the number of its acknowledged steps.
const LedgerBytes = int(guestKinds) * blockBytes

// guest takes the steps of its model on an image, one at a time.
type guest struct {
	model  *model
	ledger *os.File

	node    *lab.Node
	control *control.Client
	file    *drill.File
	disk    *lab.Disk // of an nbdGuest, from its first use
}

// newGuest continues where the ledger ends.
func newGuest(kind guestKind, seed uint64) (*guest, error) {
	ledger, err := os.OpenFile(device("ledger"), os.O_RDWR|unix.O_DIRECT, 0)
	if err != nil {
		return nil, err
	}
	block := disk.AlignedBytes(blockBytes)
	_, err = ledger.ReadAt(block, int64(kind)*blockBytes)
	return &guest{ledger: ledger, model: newModel(kind, seed, int(binary.LittleEndian.Uint64(block)))}, err
}

func (g *guest) moveTo(n *lab.Node) {
	g.node, g.control, g.file = n, control.NewClient(n.Socket()), n.File(volumeName, g.model.kind.image(), true)
}

// takeStep takes the next step, and records that it is acknowledged.
func (g *guest) takeStep(ctx context.Context) error {
	if err := g.do(ctx, g.model.next()); err != nil {
		return fmt.Errorf("step %d on %s: %w", g.model.done, g.model.kind.image(), err)
	}
	g.model.advance()
	block := disk.AlignedBytes(blockBytes)
	binary.LittleEndian.PutUint64(block, uint64(g.model.done))
	_, err := g.ledger.WriteAt(block, int64(g.model.kind)*blockBytes)
	return err
}

func (g *guest) do(ctx context.Context, s step) error {
	switch s.action {
	case recreate:
		if err := g.file.Remove(ctx); err != nil {
			return err
		}
		g.file.Close()
		g.file = g.node.File(volumeName, g.model.kind.image(), true)
		return g.truncate(ctx, s)
	case truncate:
		return g.truncate(ctx, s)
	case takeSnapshot, deleteSnapshot:
		return g.changeSnapshot(ctx, s)
	}
	return g.write(ctx, s)
}

func (g *guest) write(ctx context.Context, s step) (err error) {
	data := fill(make([]byte, s.end-s.off), s.off, s.content)
	if g.model.kind == batchGuest {
		return g.writeStripe(ctx, s.off, data)
	}
	if g.model.kind == copyGuest && len(data) == burstBytes {
		return g.writeParts(ctx, s.off, data, []int{0, mib, 2 * mib, 3 * mib, burstBytes})
	}
	if g.model.kind != nbdGuest {
		return g.file.Write(ctx, data, int64(s.off))
	}
	if g.disk == nil {
		if g.disk, err = g.node.OpenDisk(ctx, volumeName, nbdGuest.image()); err != nil {
			return err
		}
	}
	if s.action == discard {
		return g.disk.Discard(int64(s.off), int64(len(data)))
	}
	return g.disk.Write(data, int64(s.off))
}

func (g *guest) truncate(ctx context.Context, s step) error {
	image, err := g.node.OpenImages(ctx, volumeName, g.model.kind.image())
	if err != nil {
		return err
	}
	defer image.Close()
	return errors.Join(image.Truncate(ctx, int64(s.off)), image.Truncate(ctx, int64(s.end)))
}

// changeSnapshot allows for a step that had taken effect before the last cut.
func (g *guest) changeSnapshot(ctx context.Context, s step) error {
	path := g.model.kind.image()
	all, err := g.control.Snapshots(ctx, volumeName, path, false)
	exists := slices.ContainsFunc(all, func(other replica.Snapshot) bool { return string(other.Name) == s.snapshot })
	switch {
	case err != nil || exists == (s.action == takeSnapshot):
		return err
	case exists:
		return g.control.DeleteSnapshot(ctx, volumeName, s.snapshot, []string{path})
	}
	return g.control.TakeSnapshot(ctx, volumeName, s.snapshot, []string{path})
}
