// Command soak runs Linux guests on an ordinary cluster of real agents for hours,
// injects faults, and then checks the guests' data, a restore point, a mirror's copy and the
// agents' use of resources. README.md has the method. The same program is the guests' first process.
//
// It must never inject a fault that the cluster need not survive, never say PASS after leaving out a
// check of the data, and never leave a process or a namespace behind.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"trinas/replica/text"
	"trinas/test/lab"
	"trinas/test/need"
	"trinas/test/soak/inside"
	"trinas/test/soak/noise"
)

// options are the command's flags.
type options struct {
	binary, kernel, guestFiles string
	dir, out                   string
	duration                   time.Duration
	bulkBytes                  uint64
	seed                       uint64
	witness                    bool
}

func main() {
	if os.Getpid() == 1 && os.Getenv("role") != "" {
		inside.Main()
	}
	need.PrivateMounts()
	opt := options{bulkBytes: 2 << 30}
	flag.StringVar(&opt.binary, "binary", "build/trinas", "the trinas program")
	flag.StringVar(&opt.kernel, "kernel", "build/kernel", "the directory that test/kernel.sh has created")
	flag.StringVar(&opt.guestFiles, "disks", "build/soak-guest", "the directory that build.sh has created")
	flag.StringVar(&opt.dir, "dir", "/var/tmp", "the directory for the agents' data, on a disk")
	flag.StringVar(&opt.out, "out", "build/soak-results", "the directory in which each run gets one for its logs and its chart")
	flag.DurationVar(&opt.duration, "duration", 2*time.Hour, "how long to inject faults; every kind occurs even if that takes longer")
	flag.Uint64Var(&opt.seed, "seed", 0, "chooses the faults and the bulk data (default: a fresh one)")
	flag.BoolVar(&opt.witness, "witness", false, "make the third node a witness")
	flag.Func("bulk", "the `size` of the incompressible data beside the guests (default 2G)", func(value string) (err error) {
		if opt.bulkBytes, err = text.ParseBytes(value); err == nil && opt.bulkBytes < mib {
			return errors.New("it must be at least 1M")
		}
		return err
	})
	flag.Parse()
	if opt.seed == 0 {
		opt.seed = 1 + rand.Uint64N(1_000_000)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	passed := run(ctx, opt)
	stop()
	if !passed {
		os.Exit(1)
	}
}

// run prints the progress and the verdict, also to report.txt.
func run(ctx context.Context, opt options) (passed bool) {
	s := &soak{options: opt, down: map[*lab.Node]bool{}, began: time.Now(), progress: os.Stdout}
	s.bulk = noise.Data{Name: fmt.Sprint("the bulk data of seed ", opt.seed), SizeBytes: int64(opt.bulkBytes)}
	s.out = filepath.Join(opt.out, s.began.Format("20060102-150405"))
	if err := errors.Join(opt.check(), os.MkdirAll(s.out, 0o755)); err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		return false
	}
	report, err := os.Create(filepath.Join(s.out, "report.txt"))
	if err == nil {
		defer report.Close()
		s.progress = io.MultiWriter(os.Stdout, report)
		s.say("make soak SOAK_FLAGS=\"-seed %d -duration %s -bulk %dM -witness=%t\"", s.seed, s.duration, s.bulkBytes/mib, s.witness)
		err = s.runInLab(ctx)
	}
	fmt.Fprintf(s.progress, "\nThe logs and the chart are in %s.\n", s.out)
	if err != nil {
		fmt.Fprintf(s.progress, "%v\nsoak: FAIL (seed %d)\n", err, s.seed)
		return false
	}
	fmt.Fprintln(s.progress, "soak: PASS")
	return true
}

// check finds what would otherwise end a run late.
func (opt options) check() error {
	if os.Geteuid() != 0 {
		return errors.New("it needs root for its network namespaces and its disks")
	}
	if _, err := os.Stat(opt.guestFiles); err != nil {
		return fmt.Errorf("the guests' disks: %w: run make soak", err)
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(opt.dir, &fs); err != nil {
		return fmt.Errorf("directory %s: %w", opt.dir, err)
	}
	const guestsAndLogBytes = 3 << 30
	needed := (farNode + 1) * (2*opt.bulkBytes + guestsAndLogBytes) // a move between pools holds two copies
	if free := fs.Bavail * uint64(fs.Bsize); free < needed {
		return fmt.Errorf("%s has %s free, and the run needs %s: choose another -dir, or less -bulk", opt.dir, text.Bytes(free), text.Bytes(needed))
	}
	return lab.Need("ip", "tc", "losetup", "mkfs.ext4", "qemu-system-x86_64")
}

// dataNodes is the number of the office's nodes that hold data. They come first.
func (opt options) dataNodes() int {
	if opt.witness {
		return officeNodes - 1
	}
	return officeNodes
}

// diskBytes is the size of each node's disks. Both volumes fit on one, with a wide margin.
func (opt options) diskBytes() int64 { return int64(2*opt.bulkBytes) + 8<<30 }

// runInLab keeps the agents' data after a failure, unless the run was interrupted.
func (s *soak) runInLab(signalled context.Context) (err error) {
	ctx, cancel := context.WithCancel(signalled)
	defer cancel()
	s.lab, err = lab.Open(ctx, lab.Options{
		Binary: s.binary, Dir: s.dir, Nodes: farNode + 1, Name: "soak", StateDir: true, Proxmox: true, Profiles: true, Config: agentConfig,
	})
	if err != nil {
		return err
	}
	s.recorder = startRecorder(ctx, s.lab.Nodes, s.began)
	err = s.play(ctx)
	s.recorder.stop()
	err = errors.Join(err, s.saveAgents(), s.saveSamples())
	cancel() // ends the guests
	s.reportWaits()
	if err = errors.Join(err, s.judgeTrends(), s.lab.Close(), s.releaseDisks()); err != nil && signalled.Err() == nil {
		return fmt.Errorf("%w\nThe images of the nodes' disks are kept in %s", err, s.lab.Dir)
	}
	return errors.Join(err, s.lab.Remove())
}
