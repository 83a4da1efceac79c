// Command powercut boots an emulated host with three agents on real file systems, cuts its power, and
// checks that every replica has every acknowledged write. README.md has the method. The same program is
// the host's first process.
//
// It must never say PASS for a cut that no check has followed, and never leave a process or a device behind.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"

	"trinas/test/lab"
	"trinas/test/powercut/inside"
)

// options are the command's flags.
type options struct {
	binary, dir    string
	kernel, newest string
	layouts        []inside.Layout
	cuts           int
	seed           uint64
	batched        bool
}

func main() {
	if os.Getpid() == 1 && os.Getenv("layout") != "" {
		inside.Main()
	}
	opt := options{layouts: inside.Layouts()}
	flag.StringVar(&opt.binary, "binary", "build/trinas", "the trinas program")
	flag.StringVar(&opt.kernel, "kernel", "build/zfs", "the directory that test/filesystems/zfs-build.sh has created")
	flag.StringVar(&opt.newest, "newest", "build/zfs-trixie", "the same with the newest OpenZFS")
	flag.StringVar(&opt.dir, "dir", "/var/tmp", "the directory for the images of the disks")
	flag.Func("layouts", "a `list` of some of zfs,zfs-newest,ext4-xfs-btrfs,lvm-thin (default: all)", func(list string) error {
		opt.layouts = nil
		for name := range strings.SplitSeq(list, ",") {
			layout, err := inside.FindLayout(name)
			if err != nil {
				return err
			}
			opt.layouts = append(opt.layouts, layout)
		}
		return nil
	})
	flag.IntVar(&opt.cuts, "cuts", 0, "the number of cuts for each layout (default: 15 on each ZFS, and 10 on the others)")
	flag.Uint64Var(&opt.seed, "seed", 0, "chooses the guests' steps, the moments and the lost sectors (default: a fresh one)")
	flag.BoolVar(&opt.batched, "batched", false, "cut only during batched copies")
	flag.Parse()
	opt.seed = cmp.Or(opt.seed, 1+rand.Uint64N(1_000_000))
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, opt)
	stop()
	if err != nil {
		fmt.Printf("%v\npowercut: FAIL (seed %d)\n", err, opt.seed)
		os.Exit(1)
	}
	fmt.Printf("powercut: PASS (seed %d)\n", opt.seed)
}

// run tests the layouts side by side, because each host often waits for its slow clock.
func run(ctx context.Context, opt options) error {
	if os.Geteuid() != 0 {
		return errors.New("its disks need root: run it with sudo")
	}
	if opt.cuts < 0 {
		return fmt.Errorf("-cuts %d: give a positive number", opt.cuts)
	}
	if err := lab.Need("ip", "losetup", "qemu-system-x86_64"); err != nil {
		return err
	}
	results := make([]error, len(opt.layouts))
	var hosts sync.WaitGroup
	for i, layout := range opt.layouts {
		layout.Cuts = cmp.Or(opt.cuts, layout.Cuts)
		hosts.Go(func() {
			if results[i] = testLayout(ctx, opt, layout); results[i] != nil && ctx.Err() == nil {
				fmt.Printf("%s has failed. Repeat it with: make power-cuts POWER_FLAGS=\"-layouts %[1]s -cuts %d -seed %d -batched=%t\"\n",
					layout.Name, layout.Cuts, opt.seed, opt.batched)
			}
		})
	}
	hosts.Wait()
	return errors.Join(results...)
}
