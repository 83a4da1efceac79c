package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"
)

// This file is the part "ordinary": slow ports. README.md has the method.

const (
	// The ports are so slow that two cores are not the limit.
	portRate           = "80mbit"
	portBytesPerSecond = 10e6

	ordinaryImageBytes = 256 << 20
	// systemFilesBytes is how much of this machine's programs and libraries stands for a Debian image.
	systemFilesBytes = 64 << 20
)

// ordinaryRow is one set-up. Its goal applies to the first site.
type ordinaryRow struct {
	name    string
	witness bool
	measure func(ctx context.Context, s *site) (trial, error)
}

type ordinaryBench struct{ bench }

func (b *ordinaryBench) rows() []ordinaryRow {
	ports := func(goal float64, nodes ...int) func(context.Context, *site) (trial, error) {
		return func(ctx context.Context, s *site) (trial, error) { return b.writeThroughPorts(ctx, s, goal, nodes) }
	}
	return []ordinaryRow{
		{"share of a port: a guest on the primary", false, ports(0.9, 0)},
		{"share of a port: a guest on a secondary", false, ports(0.9, 1)},
		{"share of a port: guests on all nodes", false, ports(1.2, 0, 1, 2)},
		{"share of a port: guests on both nodes beside a witness", true, ports(1.7, 0, 1)},
		{"share of a port: Debian's files, on the primary", false, b.importSystemFiles},
	}
}

// measureOrdinary runs each row on trinas, on Ceph and on the builds of -against, which all stay up.
func measureOrdinary(ctx context.Context, s settings) (f *figures, err error) {
	b := &ordinaryBench{bench{settings: s, started: time.Now()}}
	kinds := []siteKind{{name: ourName, binary: s.binary}, {name: "Ceph"}}
	for _, binary := range s.otherBuilds() {
		kinds = append(kinds, siteKind{name: binary, binary: binary})
	}
	sites := map[siteKind]*site{}
	defer func() {
		failed := err != nil
		for _, each := range sites {
			err = errors.Join(err, each.close(failed))
		}
	}()
	f = &figures{Date: time.Now().Format(time.DateOnly), Machine: describeMachine(), Seconds: s.seconds, Rounds: s.rounds}
	for _, row := range b.rows() {
		runs := make([][]trial, len(kinds))
		for turn := 0; turn < s.rounds*len(kinds) && s.pattern.MatchString(row.name); turn++ {
			i := turn % len(kinds)
			kind := kinds[i]
			if kind.witness = row.witness; kind.witness && kind.binary == "" {
				continue // Ceph has no such set-up
			}
			if sites[kind] == nil {
				sites[kind] = &site{}
				if err := sites[kind].open(ctx, s, kind, len(sites)); err != nil {
					return nil, fmt.Errorf("start %s: %w", kind.name, err)
				}
			}
			t, err := row.measure(ctx, sites[kind])
			if err != nil {
				return nil, fmt.Errorf("%s: %s: %w", row.name, kind.name, err)
			}
			t.Name, t.NoGoal = row.name+", "+kind.name, i > 0
			b.say("%s: %.2f, %s", t.Name, t.Value, t.Detail)
			runs[i] = append(runs[i], t)
		}
		for _, each := range runs {
			if len(each) > 0 {
				f.Long = append(f.Long, medianTrial(each))
			}
		}
	}
	return f, nil
}

// throughPorts measures a load with shaped ports. write returns the guests' bytes, and their sum per second.
func throughPorts(ctx context.Context, s *site, goal float64, write func() (bytes, perSecond float64, err error)) (trial, error) {
	if err := errors.Join(s.guests[0].prepare(ctx, false), s.lab.SetRate(ctx, portRate)); err != nil {
		return trial{}, err
	}
	var bytes, perSecond float64
	sent, err := s.busiest(s.sentBytes, func() (err error) {
		bytes, perSecond, err = write()
		return err
	})
	t := trial{Value: perSecond / portBytesPerSecond, Goal: goal, Detail: fmt.Sprintf("the busiest port sends %.2f bytes per byte", float64(sent)/bytes)}
	return t, errors.Join(err, s.lab.SetRate(ctx, ""))
}

// writeThroughPorts has a guest on each of the nodes write 1 MiB of random data at depth 8.
func (b *ordinaryBench) writeThroughPorts(ctx context.Context, s *site, goal float64, nodes []int) (trial, error) {
	images := make([][]string, len(nodes))
	for i, node := range nodes {
		_, options, err := s.newImage(ctx, node, ordinaryImageBytes)
		if err != nil {
			return trial{}, err
		}
		images[i] = append(options, "--refill_buffers")
	}
	return throughPorts(ctx, s, goal, func() (bytes, perSecond float64, err error) {
		var mu sync.Mutex
		var running sync.WaitGroup
		for i, node := range nodes {
			running.Go(func() {
				done, failed := s.guests[node].fio(ctx, b.length(), guestRun{job{"randwrite", 1 << 20, 8}, images[i], ordinaryImageBytes, false})
				mu.Lock()
				defer mu.Unlock()
				if err = errors.Join(err, failed); failed == nil {
					bytes, perSecond = bytes+float64(done[0].requests<<20), perSecond+done[0].perSecond()*(1<<20)
				}
			})
		}
		running.Wait()
		return bytes, perSecond, err
	})
}

// importSystemFiles has qemu-img copy an archive of this machine's files to an image.
func (b *ordinaryBench) importSystemFiles(ctx context.Context, s *site) (trial, error) {
	file := filepath.Join(s.lab.Dir, "files.tar")
	defer os.Remove(file)
	pack := exec.CommandContext(ctx, "sh", "-c", `tar -C /usr --sort=name -c bin lib 2>/dev/null | head -c "$1" >"$2"`, "sh", fmt.Sprint(systemFilesBytes), file)
	if out, err := pack.CombinedOutput(); err != nil {
		return trial{}, fmt.Errorf("pack /usr: %w: %s", err, out)
	}
	name, _, err := s.newImage(ctx, 0, systemFilesBytes)
	if err != nil {
		return trial{}, err
	}
	return throughPorts(ctx, s, 0.9, func() (bytes, perSecond float64, err error) {
		began, guest := time.Now(), s.guests[0]
		_, err = guest.output(ctx, "qemu-img", "convert", "-n", "-W", "-t", "none", "-S", "0", "-f", "raw", "-O", "raw", file, guest.qemuURL(name))
		return systemFilesBytes, systemFilesBytes / time.Since(began).Seconds(), err
	})
}
