package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"trinas/agent/control"
	"trinas/test/internal/wait"
	"trinas/test/lab"
)

const (
	mirrorGuests = 20
	mirrorWrites = 1000 // a second, for all guests together
)

// sites is an office of three nodes, and a far site of one.
type sites struct {
	*lab.Lab
	office, far *lab.Node // the office's primary
	images      *lab.Images
}

// withSites runs do on new sites, whose guests have one image each. A zero link is the lab's own network.
func (b *scaleBench) withSites(ctx context.Context, link lab.Link, guests int, do func(*sites) error) (err error) {
	b.clusters++
	l, err := lab.Open(ctx, lab.Options{Binary: b.binary, Dir: b.dir, Nodes: 4, Name: fmt.Sprint("scale", b.clusters)})
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, l.Close()); err != nil {
			err = fmt.Errorf("%w\nlogs are in %s", err, l.Dir)
		} else {
			err = os.RemoveAll(l.Dir)
		}
	}()
	office, far, err := l.FormSites(ctx, volume)
	if err == nil && link != (lab.Link{}) {
		err = l.MoveAway(ctx, far, link)
	}
	if err != nil {
		return err
	}
	s := &sites{Lab: l, office: office[0], far: far}
	var names []string
	for id := range guests {
		names = append(names, fmt.Sprintf("images/%d/vm-%[1]d-disk-0.raw", 100+id))
	}
	if s.images, err = s.office.OpenImages(ctx, volume, names...); err != nil {
		return err
	}
	defer s.images.Close()
	return do(s)
}

// fill writes data that cannot be compressed, and returns once the disks are idle.
func (s *sites) fill(ctx context.Context, sizeBytes int64) error {
	w := lab.Strided(1<<20, 4, int(sizeBytes>>20), 1<<20)
	w.Random = true
	_, err := s.images.Write(ctx, w)
	syscall.Sync()
	return err
}

func (b *scaleBench) mirrorFirstCopy(ctx context.Context) error {
	for _, t := range []struct {
		name           string
		link           lab.Link
		bytesPerSecond float64
		sizeBytes      int64
	}{
		{"100 Mbit/s and 50 ms", lab.MirrorLink(), 100e6 / 8, b.scaled(1 << 30)},
		{"1 Gbit/s without delay", lab.Link{}, 1e9 / 8, b.scaled(4 << 30)},
	} {
		if err := b.withSites(ctx, t.link, 1, func(s *sites) error {
			err := s.fill(ctx, t.sizeBytes)
			if t.link == (lab.Link{}) {
				err = errors.Join(err, s.SetRate(ctx, "1gbit"))
			}
			if err = errors.Join(err, s.far.Mirror(ctx, s.office, []string{volume})); err != nil {
				return err
			}
			began := time.Now()
			err = s.far.AwaitCopies(ctx, 1, time.Time{})
			took := time.Since(began)
			b.note(trial{Name: "mirror: first copy over " + t.name + ", share of the link", Value: float64(t.sizeBytes) / took.Seconds() / t.bytesPerSecond, Goal: 0.9,
				Detail: fmt.Sprintf("%.0f MiB in %.1f s", mebibytes(t.sizeBytes), took.Seconds())})
			return err
		}); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}
	return nil
}

// mirrorBreak kills the far agent and then the office's primary during a first copy.
func (b *scaleBench) mirrorBreak(ctx context.Context) error {
	size := b.scaled(256 << 20)
	return b.withSites(ctx, lab.MirrorLink(), 1, func(s *sites) error {
		err := s.fill(ctx, size)
		before, counting := s.far.ReceivedBytes()
		if err = errors.Join(err, counting, s.far.Mirror(ctx, s.office, []string{volume})); err != nil {
			return err
		}
		for i, victim := range []*lab.Node{s.far, s.office} {
			if _, err := poll(ctx, time.Minute, func() (bool, error) {
				now, err := s.far.ReceivedBytes()
				return now-before > size*int64(i+1)/3, err
			}); err != nil {
				return err
			}
			victim.Kill(syscall.SIGKILL)
			_ = victim.Wait(ctx) // "signal: killed"
			if err := victim.Start(ctx); err != nil {
				return err
			}
		}
		err = s.far.AwaitCopies(ctx, 1, time.Time{})
		after, counting := s.far.ReceivedBytes()
		b.note(trial{Name: "mirror: received beyond the image's size, with two breaks", Value: mebibytes(after - before - size), Goal: 64, Most: true, Unit: " MiB",
			Detail: fmt.Sprintf("of %.0f MiB; it includes the packets' headers", mebibytes(size))})
		return errors.Join(err, counting)
	})
}

// mirrorAges has each guest write to the first spanBytes of its disk. The larger that is, the fewer
// writes share an extent, and the more there is to merge.
func (b *scaleBench) mirrorAges(ctx context.Context, spanBytes int64) error {
	name := fmt.Sprintf("mirror of %d guests that write to %.0f MiB each", mirrorGuests, mebibytes(spanBytes))
	return b.withSites(ctx, lab.MirrorLink(), mirrorGuests, func(s *sites) error { return b.mirrorAge(ctx, s, name, spanBytes) })
}

func (b *scaleBench) mirrorAge(ctx context.Context, s *sites, name string, spanBytes int64) error {
	guests := lab.Scattered(loadBytes, mirrorGuests, spanBytes)
	guests.PerSecond, guests.Random = mirrorWrites, true
	if err := s.images.Truncate(ctx, spanBytes); err != nil {
		return err
	}
	alone, err := writeFor(ctx, s.images, guests, b.scaledTime(20*time.Second))
	if err == nil {
		err = s.far.Mirror(ctx, s.office, []string{volume})
	}
	if err = errors.Join(err, s.far.AwaitCopies(ctx, mirrorGuests, time.Time{})); err != nil {
		return err
	}
	agent := control.NewClient(s.far.Socket())
	defer agent.Close()
	first, err := s.far.MirrorStatus(ctx)
	if err != nil {
		return err
	}
	var oldest time.Duration
	lagged := false
	beside, err := during(ctx, s.images, guests, func() error {
		for began := time.Now(); time.Since(began) < b.scaledTime(4*time.Minute); {
			all, err := agent.Mirrors(ctx)
			if err = errors.Join(err, wait.Sleep(ctx, time.Second/2)); err != nil {
				return err
			}
			for _, g := range all.Mirrors[0].Guests {
				oldest, lagged = max(oldest, time.Since(g.AsOf)-time.Second/2), lagged || strings.Contains(g.Error, "lag behind")
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	b.note(trial{Name: name + ": oldest copy", Value: oldest.Seconds(), Goal: 60, Most: true, Unit: " s",
		Detail: fmt.Sprintf("in %.0f s with %.0f writes a second; held back by merges: %t", beside.took.Seconds(), beside.perSecond(), lagged)})
	b.note(trial{Name: name + ": their p99 over that without", Value: beside.millis(0.99) / alone.millis(0.99), Goal: 2, Most: true,
		Detail: fmt.Sprintf("%.1f ms, %.1f ms", beside.millis(0.99), alone.millis(0.99))})

	began := time.Now()
	if _, err := s.far.CLI(ctx, "mirror", "takeover", "office", "--yes"); err != nil {
		return err
	}
	b.note(trial{Name: name + ": takeover with their last changes", Value: time.Since(began).Seconds(), Goal: 30, Most: true, Unit: " s"})
	last, err := s.far.MirrorStatus(ctx)
	sent := int64(last.DataBytes - first.DataBytes)
	b.note(trial{Name: name + ": bytes before compression over those written", Value: float64(sent) / float64(beside.writes*loadBytes), Goal: 1.05, Most: true,
		Detail: fmt.Sprintf("%.0f MiB", mebibytes(sent))})
	return err
}
