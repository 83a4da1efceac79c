package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"trinas/test/lab"
	"trinas/test/lab/blockdev"
	"trinas/test/lab/vm"
	"trinas/test/powercut/inside"
)

const (
	bootTimeout     = 30 * time.Minute // for a host that hangs without saying so
	diskBytes       = 3 << 30
	memoryMiB       = 1536
	wantedUnflushed = 8 // sectors at a cut
	// slowdown is that of the host's clock. By the real one, the agents' heartbeats alone would keep it busy.
	slowdown = 10
	// slowFlush is so long that writes queue up for the disks, and not for the emulated CPU. With 30 ms, the log
	// on btrfs can count as slow, and its node then gets no batches.
	slowFlush = slowdown * 12 * time.Millisecond
	// kernelArgs make it trust that clock, and leave out work that is slow to emulate.
	kernelArgs = "tsc=reliable no_timer_check cryptomgr.notests init_on_alloc=0 norandmaps"
)

// host is the emulated machine, with the disks that outlive its power cuts.
type host struct {
	options
	layout inside.Layout
	files  string // the directory of its images
	image  *vm.Image
	place  *lab.Host // where QEMU runs, without a network
	disks  []*blockdev.Device
}

// testLayout keeps the host's files after a failure, unless the run was interrupted.
func testLayout(ctx context.Context, opt options, layout inside.Layout) (err error) {
	h := &host{options: opt, layout: layout}
	if layout.Name == inside.NewestZFS {
		h.kernel = opt.newest
	}
	if h.files, err = os.MkdirTemp(opt.dir, "trinas-powercut-"); err != nil {
		return err
	}
	if err = h.open(ctx); err == nil {
		err = h.cutRepeatedly(ctx)
	}
	if err = errors.Join(err, h.close()); err != nil && ctx.Err() == nil {
		return fmt.Errorf("%s: %w\nThe disks and the console's output are kept in %s", layout.Name, err, h.files)
	}
	return errors.Join(err, os.RemoveAll(h.files))
}

func (h *host) path(name string) string { return filepath.Join(h.files, name) }

func (h *host) open(ctx context.Context) (err error) {
	if out, err := exec.CommandContext(ctx, "test/powercut/root.sh", h.path("root.img"), h.kernel, h.binary).CombinedOutput(); err != nil {
		return fmt.Errorf("create the root file system: %w: %s", err, out)
	}
	if err := os.WriteFile(h.path("ledger.img"), make([]byte, inside.LedgerBytes), 0o600); err != nil {
		return err
	}
	modules := append([]string{"virtio_mmio", "virtio_blk", "veth", "bridge"}, h.layout.Modules...)
	if h.image, err = vm.Make(h.kernel, "/proc/self/exe", h.files, modules...); err != nil {
		return err
	}
	for i := range h.layout.Disks() {
		d, err := blockdev.Open(ctx, h.path(fmt.Sprint("disk", i)), diskBytes)
		if err != nil {
			return err
		}
		h.disks = append(h.disks, d)
	}
	h.place, err = lab.OpenHost(ctx, h.layout.Name)
	return err
}

func (h *host) close() (err error) {
	if h.place != nil {
		err = h.place.Close()
	}
	for _, d := range h.disks {
		err = errors.Join(err, d.Close())
	}
	return err
}

// cutRepeatedly boots once more than it cuts, because each boot checks the cut before it.
func (h *host) cutRepeatedly(ctx context.Context) error {
	random, began := rand.New(rand.NewPCG(h.seed, 0)), time.Now()
	for boot := 0; ; boot++ {
		report, err := h.runUntilCut(ctx, boot)
		if err != nil {
			return fmt.Errorf("after %d cuts: %w", boot, err)
		}
		if boot == h.layout.Cuts {
			fmt.Printf("%s: %d cuts in %v: %s\n", h.layout.Name, boot, time.Since(began).Round(time.Second), report)
			return nil
		}
		unflushed := h.unflushed()
		for _, d := range h.disks {
			if err := errors.Join(d.CutPower(random), d.PowerOn(ctx)); err != nil {
				return err
			}
		}
		fmt.Printf("%s: cut %d, %s, with %d unflushed sectors\n", h.layout.Name, boot+1, report, unflushed)
	}
}

// runUntilCut boots the host, kills it when it asks for that, and returns the rest of that line.
func (h *host) runUntilCut(ctx context.Context, boot int) (report string, err error) {
	ctx, cancel := context.WithTimeout(ctx, bootTimeout)
	defer cancel()
	h.setFlushTime(0)
	// Emulated vector instructions are slower than plain code. Without RDRAND, programs would wait for entropy.
	args := []string{"-cpu", "qemu64,+rdrand"}
	attach := func(name, file, options string) {
		args = append(args, "-drive", fmt.Sprintf("id=%s,file=%s,format=raw,if=none,%s", name, strings.ReplaceAll(file, ",", ",,"), options),
			"-device", fmt.Sprintf("virtio-blk-device,drive=%s,serial=%[1]s", name))
	}
	attach("root", h.path("root.img"), "snapshot=on")
	attach("ledger", h.path("ledger.img"), "cache=unsafe") // this machine keeps all that QEMU has written
	for i, d := range h.disks {
		attach(fmt.Sprint("disk", i), d.Path, "cache=none,discard=unmap")
	}
	m, err := h.image.Start(ctx, h.place, vm.Options{Name: fmt.Sprint("boot", boot), Dir: h.files, MemoryMiB: memoryMiB, Slowdown: slowdown, QEMU: args,
		Args: kernelArgs + fmt.Sprintf(" layout=%s round=%d,%d,%d batched=%t", h.layout.Name, h.seed, boot, h.layout.Cuts, h.batched)})
	if err != nil {
		return "", err
	}
	defer m.Kill()
	report, err = h.awaitRequest(m)
	// The disks are far quicker than the host, so most of the time they would have nothing to lose.
	for end := time.Now().Add(time.Second); h.unflushed() < wantedUnflushed && time.Now().Before(end); {
		time.Sleep(100 * time.Microsecond)
	}
	return report, err
}

func (h *host) setFlushTime(each time.Duration) {
	for _, d := range h.disks {
		d.SetModel(blockdev.Model{Volatile: true, Flush: each})
	}
}

func (h *host) unflushed() (sectors int) {
	for _, d := range h.disks {
		sectors += d.Unflushed()
	}
	return sectors
}

// awaitRequest also copies the console to a file, with the real time of each line.
func (h *host) awaitRequest(m *vm.Machine) (report string, err error) {
	log, err := os.Create(h.path(m.Name + ".txt"))
	if err != nil {
		return "", err
	}
	defer log.Close()
	for read, text, ended := 0, "", false; !ended; {
		select {
		case <-m.Ended():
			ended = true
		case <-time.After(lab.PollInterval):
		}
		for _, chunk := range m.Console.Chunks()[read:] {
			read, text = read+1, text+string(chunk.Bytes)
		}
		lines := strings.Split(text, "\r\n")
		text = lines[len(lines)-1]
		for _, line := range lines[:len(lines)-1] {
			fmt.Fprintln(log, time.Now().Format(time.TimeOnly), line)
			if line == inside.SlowFlushLine {
				h.setFlushTime(slowFlush)
			}
			if report, found := strings.CutPrefix(line, inside.CutPrefix); found {
				return report, nil
			}
			if cause, found := strings.CutPrefix(line, inside.FailurePrefix); found {
				return "", errors.New(cause)
			}
		}
	}
	return "", errors.New("the host has crashed, has hung, or was interrupted")
}
