package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"
)

// desktopPause is the time between a desktop's writes, before it is slowed down.
const desktopPause = 25 * time.Millisecond

// usersRow is one workload. It has a figure, and a line in the table, for each of its units.
type usersRow struct {
	name  string
	units []string
	hardware
	needsRoot bool // see usersSite.root
	measure   func(ctx context.Context, s *usersSite, cache string) ([]float64, error)
}

func (b *usersBench) rows() []usersRow {
	slowed := hardware{slow: b.slow}
	rows := []usersRow{
		b.guestRow("PostgreSQL", []string{"commits/s of 1 client", "commits/s of 8 clients"}, "tps", "commits", fmt.Sprint(math.Ceil(b.seconds))),
		b.guestRow("dpkg", []string{"ms for a package"}, "ms", "packages"),
	}
	rows = append(rows, b.crystalRows("write", slowed)...)
	fastPorts := hardware{b.slow, true}
	overwrites := b.crystalRows("write", fastPorts)[0]
	overwrites.name = "Overwrites with unlimited ports"
	rows = append(rows, overwrites, b.copyRow("Copy beside a database", slowed, 0),
		b.copyRow("Copy beside a database with unlimited ports", fastPorts, 0),
		b.copyRow("Copy beside a desktop with unlimited ports", fastPorts, desktopPause))
	// trinas reads from its own node's memory, so slower ports would slow down only Ceph.
	return append(rows, b.crystalRows("read", hardware{slow: 1})...)
}

// crystalRows returns the default patterns of CrystalDiskMark for "read" or "write".
func (b *usersBench) crystalRows(direction string, h hardware) (rows []usersRow) {
	for _, j := range []job{{direction, 1 << 20, 8}, {direction, 1 << 20, 1}, {"rand" + direction, 4096, 32}, {"rand" + direction, 4096, 1}} {
		name, unit, perRequest := "SEQ1M", "MB/s", float64(j.size)/1e6
		if j.size == 4096 {
			name, unit, perRequest = "RND4K", "IOPS", 1
		}
		rows = append(rows, usersRow{name: fmt.Sprintf("%s Q%d %s", name, j.depth, direction), units: []string{unit}, hardware: h,
			measure: func(ctx context.Context, s *usersSite, cache string) ([]float64, error) {
				perSecond, err := b.runPattern(ctx, s, cache, j)
				return []float64{perSecond * perRequest}, err
			}})
	}
	return rows
}

// runPattern returns the requests per second.
func (b *usersBench) runPattern(ctx context.Context, s *usersSite, cache string, j job) (float64, error) {
	reads := strings.HasSuffix(j.mode, "read")
	if reads && s.local { // the others read from memory too
		cache = cacheWriteback
	}
	disk, err := s.attach(ctx, s.data, cache)
	if err != nil {
		return 0, err
	}
	defer disk.close()
	if reads && !s.dataCached { // an OSD caches only what it has read
		if _, err := s.guests[0].fio(ctx, time.Hour, disk.pass(job{"read", 1 << 20, 8})); err != nil {
			return 0, err
		}
	} else if !reads {
		if err := disk.firstWrite(ctx); err != nil {
			return 0, err
		}
	}
	s.dataCached = reads
	done, err := s.guests[0].fio(ctx, b.length(), disk.run(j))
	if err != nil {
		return 0, err
	}
	return done[0].perSecond(), nil
}

// copyRow fills a new image, while another guest makes durable writes with a pause after each.
func (b *usersBench) copyRow(name string, h hardware, pause time.Duration) usersRow {
	measure := func(ctx context.Context, s *usersSite, cache string) ([]float64, error) {
		image, _, err := s.newImage(ctx, 0, ordinaryImageBytes)
		if err != nil {
			return nil, err
		}
		values, err := b.copyBesideGuest(ctx, s, image, cache, pause*time.Duration(h.slow))
		return values, errors.Join(err, s.guests[0].remove(ctx, image))
	}
	units := []string{"MB/s", "flushes per MiB", "the guest's mean wait in ms", "its p99 in ms"}
	return usersRow{name: name, units: units, hardware: h, measure: measure}
}

// copyBesideGuest returns the figures of copyRow. They include the copy's start.
func (b *usersBench) copyBesideGuest(ctx context.Context, s *usersSite, image, cache string, pause time.Duration) ([]float64, error) {
	target, err := s.attach(ctx, image, cache)
	if err != nil {
		return nil, err
	}
	defer target.close()
	guest, err := s.attach(ctx, s.data, cacheDirectSync)
	if err != nil {
		return nil, err
	}
	defer guest.close()
	if err := errors.Join(target.firstWrite(ctx), guest.firstWrite(ctx)); err != nil {
		return nil, err
	}
	var done []jobResult
	flushes, err := s.busiest(s.flushes, func() (err error) {
		done, err = s.guests[0].fio(ctx, 2*b.length(), target.pass(job{"write", 1 << 20, 16}),
			guest.run(job{"randwrite", 4096, 1}, fmt.Sprintf("--thinktime=%dms", pause.Milliseconds())))
		return err
	})
	if err != nil {
		return nil, err
	}
	return []float64{done[0].perSecond() * (1 << 20) / 1e6, float64(flushes) / float64(done[0].requests),
		done[1].mean.Seconds() * 1000, done[1].p99.Seconds() * 1000}, nil
}
