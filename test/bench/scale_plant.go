package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"time"

	"trinas/replica/disk"
	vol "trinas/replica/volume"
)

// plantIndex is where planted entries begin. It is beyond the end of a new volume's log, so the
// agents find a checkpoint that is ahead of their log, and restart the log there.
const plantIndex = 1000

// tableShape describes a volume of fully written images.
type tableShape struct {
	images     int
	imageBytes int64    // whole extents
	snapshots  int      // of each image; a tenth of its extents change after each
	runs       int      // separate runs of changedRunBytes in each changed extent
	dirs       []string // the path of the images' directory; none: the root
}

// newShape divides a volume into images without snapshots.
func newShape(volumeBytes int64, images int) tableShape {
	extents := max(volumeBytes/int64(images)/vol.ExtentBytes, 1)
	return tableShape{images: images, imageBytes: extents * vol.ExtentBytes}
}

func (s tableShape) totalBytes() int64 { return int64(s.images) * s.imageBytes }

// changes yields what a guest writes between two snapshots. Each run has a part of the extent to
// itself, and ends before that part does, so that no two runs touch.
func (s tableShape) changes(random *rand.Rand) iter.Seq[vol.Run] {
	return func(yield func(vol.Run) bool) {
		partBytes := uint64(vol.ExtentBytes / s.runs)
		for extent := uint64(0); extent < uint64(s.imageBytes); extent += vol.ExtentBytes {
			if random.IntN(10) != 0 {
				continue
			}
			for part := range uint64(s.runs) {
				block := random.Uint64N((partBytes - changedRunBytes) / disk.BlockBytes)
				offset := extent + part*partBytes + block*disk.BlockBytes
				if !yield(vol.Run{Offset: offset, End: offset + changedRunBytes}) {
					return
				}
			}
		}
	}
}

// plant stops the agents of a cluster whose volume is empty, and gives every replica the same table
// without data. The images are sparse files that read as zeros. The agents stay stopped.
func (c *cluster) plant(ctx context.Context, shape tableShape) error {
	st, err := c.first.Volume(ctx, volume)
	if err != nil {
		return err
	}
	for _, n := range slices.Backward(c.Nodes) { // the primary last, so that the term stays
		if err := n.Shutdown(ctx); err != nil {
			return err
		}
	}
	// The table may take a third of the machine's memory. Keep the garbage small, and return all of
	// it before an agent loads its own copy.
	defer debug.FreeOSMemory()
	defer debug.SetGCPercent(debug.SetGCPercent(25))
	now := time.Now()
	for _, n := range c.Nodes {
		v, err := vol.Open(disk.OS(c.replicaDir(n)), vol.Options{})
		if err != nil {
			return fmt.Errorf("open the replica of %s: %w", n.Name, err)
		}
		p := planter{Volume: v, term: st.Term, now: now}
		if err := errors.Join(p.build(ctx, shape), v.Close()); err != nil {
			return fmt.Errorf("plant a table on %s: %w", n.Name, err)
		}
	}
	return nil
}

// planter applies operations to a replica whose agent is stopped.
type planter struct {
	*vol.Volume
	term uint64
	now  time.Time
}

func (p planter) build(ctx context.Context, shape tableShape) error {
	applied, _ := p.Applied()
	for index := applied + 1; index < plantIndex; index++ {
		if _, err := p.Apply(index, p.term, nil); err != nil {
			return err
		}
	}
	dir := vol.Attr{File: vol.RootID, Gen: 1}
	for _, name := range shape.dirs {
		var err error
		if dir, err = p.do(vol.Op{Kind: vol.MkDir, File: dir.File, Gen: dir.Gen, Name: name}); err != nil {
			return fmt.Errorf("directory %s: %w", name, err)
		}
	}
	var files []vol.FileRef
	for _, name := range imageNames(shape.images) {
		file, err := p.createImage(dir, name, uint64(shape.imageBytes))
		if err != nil {
			return fmt.Errorf("image %s: %w", name, err)
		}
		files = append(files, file)
	}
	random := rand.New(rand.NewPCG(1, 2)) // the same on every replica
	for day := range shape.snapshots {
		for _, file := range files {
			_, err := p.do(vol.Op{Kind: vol.Snapshot, Name: fmt.Sprint("day", day), Files: []vol.FileRef{file}})
			if err == nil {
				err = p.Plant(file.File, shape.changes(random))
			}
			if err := errors.Join(err, ctx.Err()); err != nil {
				return fmt.Errorf("snapshot %d of %s: %w", day, file.Path, err)
			}
		}
	}
	_, err := p.Checkpoint(ctx)
	return err
}

func (p planter) createImage(dir vol.Attr, name string, sizeBytes uint64) (vol.FileRef, error) {
	mode := uint32(0o644)
	attr, err := p.do(vol.Op{Kind: vol.Create, File: dir.File, Gen: dir.Gen, Name: name,
		Set: vol.SetAttrs{Mode: &mode, Size: &sizeBytes}})
	if err == nil {
		err = p.Plant(attr.File, slices.Values([]vol.Run{{End: sizeBytes}}))
	}
	return vol.FileRef{File: attr.File, Gen: attr.Gen, Path: name}, err
}

// do applies an operation at the next index, and returns the attributes of its file.
func (p planter) do(op vol.Op) (vol.Attr, error) {
	op.Time = p.now.UnixNano()
	entry, err := op.Encode(nil)
	if err != nil {
		return vol.Attr{}, err
	}
	applied, _ := p.Applied()
	res, err := p.Apply(applied+1, p.term, entry)
	if err == nil && res.Err != vol.OK {
		err = fmt.Errorf("the volume refuses the operation with error %d", res.Err)
	}
	return res.Obj.After, err
}

// startPlanted starts the agents after plant, and returns the time until a write is acknowledged.
func (c *cluster) startPlanted(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	for _, n := range c.Nodes {
		if err := n.Launch(ctx); err != nil {
			return 0, err
		}
	}
	// Node.Start would give up after a minute, and a write alone would not notice an agent's exit.
	if err := c.first.Await(ctx, "a primary", func(ctx context.Context) (bool, error) {
		st, err := c.first.Volume(ctx, volume)
		return st.Primary != "", err
	}); err != nil {
		return 0, err
	}
	file := c.first.File(volume, imageNames(1)[0], false)
	defer file.Close()
	if err := file.Write(ctx, slices.Repeat([]byte{fillByte}, loadBytes), 0); err != nil {
		return 0, err
	}
	took := time.Since(began)
	for _, n := range c.Nodes {
		if err := c.first.AwaitUpToDate(ctx, volume, n.Name); err != nil {
			return 0, err
		}
	}
	return took, c.ready(ctx)
}
