package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"trinas/replica/text"
	"trinas/test/internal/wait"
	"trinas/test/lab"
	"trinas/test/lab/vm"
	"trinas/test/soak/inside"
	"trinas/test/soak/noise"
)

// The limits only tell a hang from slowness, on a busy machine with emulated guests.
const (
	stepLimit  = 5 * time.Minute
	guestLimit = 20 * time.Minute
	// slowestBytesPerSecond is the least rate of whatever reads or writes all data.
	slowestBytesPerSecond = 4 << 20

	pollInterval = time.Second
)

const (
	// logLimitBytes is the smallest log that an agent accepts, so that it wraps around many times.
	logLimitBytes = 256 << 20
	segmentBytes  = 16 << 20
)

var agentConfig = lab.MetricsConfig + fmt.Sprintf(`[log]
limit = "%d"
segment = "%d"
[checkpoint]
interval = "20s"
[verify]
interval = "1h"
rate = "128MiB"
[alert]
mail = ""
`, logLimitBytes, segmentBytes)

// soak is one run. One goroutine drives it; only the recorder has its own.
type soak struct {
	options
	began    time.Time
	progress io.Writer

	lab, office *lab.Lab
	far         *lab.Node
	disks       map[*lab.Node][]*nodeDisk // the data disk, and then the pool's
	down        map[*lab.Node]bool        // whose agents need not be running
	bulk        noise.Data
	recorder    *recorder
	verifiers   []*verifier // one for each volume; none before and after the faults

	image    *vm.Image
	machines int       // QEMU processes so far
	guests   [2]*guest // the workloads
	running  []*guest

	faults               []injected
	faultsFrom, faultsTo time.Duration
	longestWait          time.Duration // of the guests' I/O, since takeLongestWait
	calmWait             time.Duration // their longest outside of faults
}

func (s *soak) elapsed() time.Duration { return time.Since(s.began) }

func (s *soak) say(format string, args ...any) {
	fmt.Fprintf(s.progress, "%s %6.0f s  %s\n", time.Now().Format(time.TimeOnly), s.elapsed().Seconds(), fmt.Sprintf(format, args...))
}

// bulkLimit is the limit for a step that moves all data.
func (s *soak) bulkLimit() time.Duration {
	return stepLimit + time.Duration(s.bulk.SizeBytes/slowestBytesPerSecond)*time.Second
}

func (s *soak) play(ctx context.Context) error {
	for _, phase := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"set-up", s.setUp},
		{"faults", s.injectFaults},
		{"checks", s.checkEverything},
		{"clean-up", s.destroyEverything},
	} {
		if err := phase.run(ctx); err != nil {
			return fmt.Errorf("%s: %w", phase.name, err)
		}
	}
	return nil
}

func (s *soak) setUp(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if s.image, err = vm.Make(s.kernel, self, s.lab.Dir, "virtio_mmio", "virtio_blk"); err != nil {
		return err
	}
	if err := s.formSites(ctx); err != nil {
		return err
	}
	if err := s.createGuests(ctx); err != nil {
		return err
	}
	if err := s.startSchedules(ctx); err != nil {
		return err
	}
	if err := s.awaitProgress(ctx); err != nil {
		return err
	}
	if err := s.awaitCopies(ctx, s.began); err != nil {
		return err
	}
	for _, v := range volumes {
		s.verifiers = append(s.verifiers, &verifier{volume: v.name})
	}
	s.say("the guests are working, and the far site has its first copies")
	return s.takeCalmWait()
}

// formSites forms the office with a volume in each pool, and the far site.
func (s *soak) formSites(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	s.lab.Nodes[officeNodes-1].Witness = s.witness
	if err := s.equipNodes(ctx); err != nil {
		return err
	}
	nodes, far, err := s.lab.FormSites(ctx, fastVolume)
	if err != nil {
		return err
	}
	s.office, s.far = &lab.Lab{Nodes: nodes}, far
	for _, n := range s.office.Servers() {
		err = errors.Join(err, s.commands(ctx, n, []string{"pool", "add", slowPool, poolDir(n)}))
	}
	err = errors.Join(err, s.commands(ctx, nodes[spared], []string{"volume", "create", slowVolume, "--pool", slowPool}))
	for _, n := range nodes {
		err = errors.Join(err, n.SetStorages(fastVolume, slowVolume))
	}
	return err
}

// createGuests imports all disks, and boots the two guests that work.
func (s *soak) createGuests(ctx context.Context) error {
	n := s.lab.Nodes[spared]
	disks := s.images(n, bulkGuest)
	if err := errors.Join(s.importData(ctx, n, disks[0], noise.Data{Name: "a system disk", SizeBytes: mib}),
		s.importData(ctx, n, disks[bulkDisk], s.bulk), s.configureGuest(bulkGuest)); err != nil {
		return err
	}
	s.say("imported %s of bulk data", text.Bytes(uint64(s.bulk.SizeBytes)))
	s.guests = [2]*guest{{id: databaseGuest, role: inside.Database}, {id: filesGuest, role: inside.Files}}
	for i, g := range s.guests {
		for number, m := range s.images(n, g.id) {
			file := filepath.Join(s.guestFiles, guestDisks[g.id][number].file)
			if err := s.commands(ctx, s.lab.Nodes[i], []string{"image", "import", m.volume, m.path, file}); err != nil {
				return err
			}
		}
		if err := errors.Join(s.configureGuest(g.id), s.boot(ctx, g, s.lab.Nodes[i], inside.Work, nil)); err != nil {
			return err
		}
	}
	return nil
}

// startSchedules sets up the mirror, the trash and the restore points.
func (s *soak) startSchedules(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	n, offer := s.lab.Nodes[spared], []string{fastVolume}
	for _, id := range guestIDs {
		offer = append(offer, "--guest", fmt.Sprint(id))
	}
	if err := s.far.Mirror(ctx, n, offer, "--every", "30s", "--keep", "last=3"); err != nil {
		return err
	}
	return s.commands(ctx, n,
		[]string{"volume", "set", fastVolume, "--trash", "2m"},
		[]string{"volume", "set", slowVolume, "--trash", "2m"},
		[]string{"protect", fastVolume, "--keep", "last=3", "--every", "1m"})
}

// commands runs trinas commands until one fails.
func (s *soak) commands(ctx context.Context, n *lab.Node, commands ...[]string) error {
	ctx, cancel := context.WithTimeout(ctx, s.bulkLimit())
	defer cancel()
	for _, args := range commands {
		if _, err := n.CLI(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// watch fails if an agent or a guest has failed, and keeps the verifications going.
func (s *soak) watch(ctx context.Context) error {
	for _, n := range s.lab.Nodes {
		if !s.down[n] && !n.Running() {
			return fmt.Errorf("the agent of %s has ended: see %[1]s.log", n.Name)
		}
	}
	for _, g := range s.running {
		if err := s.follow(g); err != nil {
			return err
		}
		select {
		case <-g.machine.Ended():
			return fmt.Errorf("the QEMU of %s has ended: see guest-%d.log", g, g.id)
		default:
		}
	}
	for _, v := range s.verifiers {
		if err := v.tend(ctx, s.lab.Nodes[spared]); err != nil {
			return err
		}
	}
	return nil
}

// await watches the run until pending returns nil. Its error says what is still missing.
func (s *soak) await(ctx context.Context, what string, limit time.Duration, pending func(context.Context) error) error {
	for deadline := time.Now().Add(limit); ; {
		if err := s.watch(ctx); err != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, stepLimit)
		err := pending(attempt)
		cancel()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("waited %s in vain for %s: %w", limit, what, err)
		}
		if wait.Sleep(ctx, pollInterval) != nil {
			return fmt.Errorf("interrupted while waiting for %s: %w", what, err)
		}
	}
}

// awaitCommand repeats a trinas command until it succeeds.
func (s *soak) awaitCommand(ctx context.Context, n *lab.Node, limit time.Duration, args ...string) error {
	return s.await(ctx, "trinas "+strings.Join(args, " "), limit, func(ctx context.Context) error {
		_, err := n.CLI(ctx, args...)
		return err
	})
}

// sleep watches the run for a while.
func (s *soak) sleep(ctx context.Context, length time.Duration) error {
	end := time.Now().Add(length)
	return s.await(ctx, "the end of a pause", length+stepLimit, func(context.Context) error {
		if left := time.Until(end); left > 0 {
			return fmt.Errorf("%s are left", left.Round(time.Second))
		}
		return nil
	})
}
