package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"trinas/agent/internal/store"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// difference is the outcome of comparing one window with the source.
type difference struct {
	data, zeros []uint64 // the extents that differ, by what the source has there
	// unknown are the extents with bad blocks at the source, whose other blocks are equal. A verification
	// accepts them: the copy may have the only good version of those blocks.
	unknown []uint64
	next    uint64 // the offset of the next window to compare, or the disk's size
}

// compare compares the window at an offset. Both sites read it at the same time.
func (p *puller) compare(ctx context.Context, disk diskRef, own content, offset uint64) (d difference, err error) {
	var ours, theirs window
	both, reading := errgroup.WithContext(ctx)
	both.Go(func() error {
		return p.client.call(reading, routeSums, sumsRequest{Disk: disk, Offset: offset, BadBlocks: true}, &theirs)
	})
	both.Go(func() (err error) {
		ours, err = own.sums(reading, offset)
		return err
	})
	if err := both.Wait(); err != nil {
		return d, p.explainOlderSource(ctx, err)
	}
	for i := 0; i < windowExtents && offset+uint64(i)*volume.ExtentBytes < own.sizeBytes; i++ {
		switch extent := offset + uint64(i)*volume.ExtentBytes; {
		case theirs.Bad.inExtent(extent):
			if equal, err := own.equalsAround(ctx, extent, theirs.sum(i), theirs.Bad); err != nil {
				return d, err
			} else if equal {
				d.unknown = append(d.unknown, extent)
			} else {
				d.data = append(d.data, extent)
			}
		case ours.sum(i) == theirs.sum(i) && !ours.Bad.inExtent(extent):
		case theirs.sum(i) == "":
			d.zeros = append(d.zeros, extent)
		default:
			d.data = append(d.data, extent)
		}
	}
	if d.next = min(ours.Next, theirs.Next); d.next < own.sizeBytes {
		d.next = max(d.next-d.next%windowBytes, offset+windowBytes)
	}
	d.next = min(d.next, own.sizeBytes)
	return d, nil
}

// verdict is the file verifiedDir/GUEST.
type verdict struct {
	Time           time.Time `json:"time"` // when the verification began
	DifferingBytes uint64    `json:"differing_bytes,omitempty"`
	Differs        bool      `json:"differs,omitempty"` // and no copy has been corrected since
}

// checkState is the state of a guest's verification.
type checkState struct {
	verdict
	wanted  time.Time // a verification that began earlier does not count
	running bool
	pinned  string    // the copy that is being verified; both sites keep it meanwhile
	failed  time.Time // when the last one that could not be completed began
	err     error     // of that one
}

func (c checkState) isDue() bool { return c.Time.Before(c.wanted) && c.failed.Before(c.wanted) }

func (p *puller) loadChecks(ctx context.Context) (map[string]verdict, error) {
	files, err := p.List(ctx, p.path(verifiedDir))
	verdicts := map[string]verdict{}
	for _, f := range files {
		var v verdict
		if err := p.ReadFile(ctx, f.Attr, &v); err != nil && !errors.Is(err, store.ErrNoRecord) {
			return nil, err
		}
		verdicts[f.Name] = v
	}
	return verdicts, err
}

// verify compares a copy with its hold, while newer copies arrive. If they differ, the next transfer
// compares the disks too, and so corrects them.
func (p *puller) verify(ctx context.Context, guest string, c point, isWhole bool) {
	p.mu.Lock()
	v := verdict{Time: later(p.Node.WallClock(), p.guest(guest).check.wanted)} // even if the clock was set back since
	p.mu.Unlock()
	err := cmp.Or(c.unknown, errors.New("its newest copy lacks a disk, whose volume was deleted: repeat this after its next copy"))
	if isWhole {
		v.DifferingBytes, err = p.differingBytes(ctx, c)
	}
	if err == nil {
		v.Differs = v.DifferingBytes > 0
		err = p.Write(ctx, p.path(verifiedDir, guest), v)
	}
	p.update(guest, func(g *guestState) {
		if g.check.running, g.check.pinned = false, ""; err != nil {
			g.check.failed, g.check.err = v.Time, err
			return
		}
		if g.check.verdict = v; v.Differs {
			g.next = time.Time{}
			p.service.Log.Error("a copy differs from its source", "event", "copy-differs", "mirror", p.settings.Name, "guest", guest, "size", text.Bytes(v.DifferingBytes))
		}
	})
}

func (p *puller) differingBytes(ctx context.Context, c point) (bytes uint64, err error) {
	if c.id == "" {
		return 0, errors.New("it has no copy yet")
	}
	for _, disk := range c.disks {
		for offset := uint64(0); offset < disk.SizeBytes; {
			d, err := p.compare(ctx, diskRef{c.id, string(disk.Path)}, contentOf(disk), offset)
			if err != nil {
				return 0, fmt.Errorf("compare %s: %w", disk.Path, err)
			}
			offset, bytes = d.next, bytes+uint64(len(d.data)+len(d.zeros))*volume.ExtentBytes
		}
	}
	return bytes, nil
}

func (p *puller) noteRepaired(ctx context.Context, guest string) error {
	var v verdict
	p.update(guest, func(g *guestState) {
		g.check.Differs = false
		v = g.check.verdict
	})
	return p.Write(ctx, p.path(verifiedDir, guest), v)
}
