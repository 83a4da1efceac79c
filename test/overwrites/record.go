package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"trinas/test/lab"
)

const (
	volume = "vms"
	image  = "disk.raw"
)

// recorder runs the guest on one agent.
type recorder struct {
	binary, guestDir string
	points           bool

	node  *lab.Node
	start time.Time
	marks []event            // all events that are no requests
	last  map[string]float64 // the agent's counters at their previous reading
}

func (r *recorder) record(ctx context.Context) (trace []event, err error) {
	if err := lab.Need("ip", "qemu-system-x86_64"); err != nil {
		return nil, err
	}
	root := filepath.Join(r.guestDir, "root.raw")
	if trace, err = initialContents(root); err != nil {
		return nil, err
	}
	config := lab.MetricsConfig + fmt.Sprintf("[checkpoint]\ninterval = %q\n", checkpointInterval)
	l, err := lab.Open(ctx, lab.Options{Binary: r.binary, Nodes: 1, Config: config})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, l.Close(), l.Remove()) }()
	r.node, r.start, r.last = l.Nodes[0], time.Now(), map[string]float64{}
	if err := l.Form(ctx); err != nil {
		return nil, err
	}
	if err := l.CreateVolume(ctx, volume); err != nil {
		return nil, err
	}
	for _, args := range [][]string{{"image", "import", volume, image, root}, {"image", "activate", volume, image}} {
		if _, err := r.node.CLI(ctx, args...); err != nil {
			return nil, err
		}
	}
	log := filepath.Join(l.Dir, "qemu.log")
	if err := r.runGuest(ctx, log); err != nil {
		return nil, err
	}
	text, err := os.ReadFile(log)
	if err != nil {
		return nil, err
	}
	requests := parseQEMULog(string(text), r.start)
	if len(requests) == 0 {
		return nil, errors.New("QEMU has logged no request: check that it has the trace events " + qemuEvents)
	}
	trace = slices.Concat(trace, requests, r.marks)
	slices.SortStableFunc(trace, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	return trace, nil
}

// initialContents returns a write for each run of blocks of an image that are not zeros.
func initialContents(path string) (trace []event, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	in, block, zeros := bufio.NewReaderSize(f, mib), make([]byte, blockBytes), make([]byte, blockBytes)
	for offset := int64(0); offset < diskBytes; offset += blockBytes {
		if _, err := io.ReadFull(in, block); err != nil {
			return nil, fmt.Errorf("read %s: %w", path, err)
		}
		switch last := len(trace) - 1; {
		case bytes.Equal(block, zeros):
		case last >= 0 && trace[last].offset+trace[last].length == offset:
			trace[last].length += blockBytes
		default:
			trace = append(trace, event{kind: write, offset: offset, length: blockBytes, workload: "-"})
		}
	}
	return trace, nil
}

// qemu prepares the guest. Its disk has Proxmox's options for scsi0 with discard=on.
func (r *recorder) qemu(ctx context.Context, log string) *exec.Cmd {
	args := []string{
		"-accel", "tcg", "-cpu", "Nehalem", "-smp", "1", "-m", "2G", "-nodefaults", "-no-user-config",
		"-display", "none", "-no-reboot", "-serial", "stdio", "-msg", "timestamp=on", "-D", log,
		"-kernel", filepath.Join(r.guestDir, "vmlinuz"), "-initrd", filepath.Join(r.guestDir, "initrd"),
		"-append", "console=ttyS0 loglevel=1 panic=-1 mitigations=off",
		"-drive", "file=nbd+unix:///" + volume + "/" + image + "?socket=" + r.node.DiskSocket() +
			",if=none,id=disk,format=raw,cache=none,discard=unmap,detect-zeroes=unmap",
		"-device", "virtio-scsi-pci", "-device", "scsi-hd,drive=disk",
		"-drive", "file=" + filepath.Join(r.guestDir, "packages.raw") + ",if=virtio,format=raw,readonly=on",
	}
	for name := range strings.SplitSeq(qemuEvents, ",") {
		args = append(args, "-trace", name)
	}
	return r.node.Command(ctx, "qemu-system-x86_64", args...)
}

func (r *recorder) runGuest(ctx context.Context, log string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := r.qemu(ctx, log)
	cmd.Stderr = os.Stderr
	keyboard, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	console, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err = r.follow(ctx, console, keyboard); err != nil {
		cancel()
	}
	return errors.Join(err, cmd.Wait())
}

// follow answers the lines of workloads.sh until the guest has finished.
func (r *recorder) follow(ctx context.Context, console io.Reader, keyboard io.Writer) (err error) {
	for lines := bufio.NewScanner(console); lines.Scan(); {
		line := strings.TrimSpace(lines.Text())
		fmt.Fprintf(os.Stderr, "%4.0f s  %s\n", time.Since(r.start).Seconds(), line)
		word, name, _ := strings.Cut(line, " ")
		switch word {
		case "@begin":
			err = r.beginWorkload(ctx, name)
		case "@end":
			err = r.endWorkload(ctx, name)
		case "@finished":
			_, err = fmt.Fprintln(keyboard)
			return err
		default:
			continue
		}
		if err != nil {
			return fmt.Errorf("workload %s: %w", name, err)
		}
		if _, err := fmt.Fprintln(keyboard); err != nil {
			return err
		}
	}
	return errors.New("the guest has ended before its last workload: see its messages above")
}

func (r *recorder) beginWorkload(ctx context.Context, name string) error {
	// The guest has just trimmed its disk, which rules out indirect writes until the next checkpoint.
	select {
	case <-time.After(checkpointInterval + 3*time.Second):
	case <-ctx.Done():
		return ctx.Err()
	}
	if r.points {
		if _, err := r.node.CLI(ctx, "image", "snapshot", volume, name, image); err != nil {
			return err
		}
	}
	_, err := r.increase(ctx, "trinas_deposited_bytes_total")
	r.marks = append(r.marks, event{at: time.Since(r.start), kind: begin, workload: name})
	return err
}

func (r *recorder) endWorkload(ctx context.Context, name string) error {
	at := time.Since(r.start)
	onceBytes, err := r.increase(ctx, "trinas_deposited_bytes_total")
	if err != nil {
		return err
	}
	r.marks = append(r.marks, event{at: at, kind: once, length: onceBytes, workload: "-"})
	if r.points {
		mergedBytes, err := r.merge(ctx, name)
		if err != nil {
			return err
		}
		r.marks = append(r.marks, event{at: at, kind: merged, length: mergedBytes, workload: "-"})
	}
	r.marks = append(r.marks, event{at: at, kind: end, workload: "-"})
	return nil
}

// merge deletes a snapshot, and returns the bytes that its merge has moved.
func (r *recorder) merge(ctx context.Context, snapshot string) (int64, error) {
	if _, err := r.node.CLI(ctx, "image", "delete-snapshot", volume, snapshot, image); err != nil {
		return 0, err
	}
	err := r.node.Await(ctx, "the merge", func(ctx context.Context) (bool, error) {
		st, err := r.node.Volume(ctx, volume)
		return err == nil && st.Merges == nil, err
	})
	if err != nil {
		return 0, err
	}
	return r.increase(ctx, "trinas_merged_bytes_total")
}

// increase returns how much a counter of the agent has grown since the previous call.
func (r *recorder) increase(ctx context.Context, counter string) (int64, error) {
	now, err := r.node.Metric(ctx, counter)
	before := r.last[counter]
	r.last[counter] = now
	return int64(now - before), err
}
