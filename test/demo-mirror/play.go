package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/replica/text"
	"trinas/test/internal/wait"
	"trinas/test/lab"
	"trinas/test/lab/records"
	"trinas/test/lab/vm"
)

const (
	volume = "vms"
	disk   = "images/100/vm-100-disk-0.raw"
	// idleBytes of random data follow the records. They show that only changes travel.
	idleBytes = 64 << 20
)

type demo struct {
	binary string
	kernel string
	every  time.Duration
	began  time.Time

	lab     *lab.Lab
	office  []*lab.Node
	far     *lab.Node
	image   *vm.Image
	idle    []byte
	guest   *records.Incarnation
	firsts  []uint64 // by run: its first record
	figures []string
}

func (d *demo) say(format string, args ...any) {
	fmt.Printf("%6.1f s  %s\n", time.Since(d.began).Seconds(), fmt.Sprintf(format, args...))
}

func (d *demo) figure(name, format string, args ...any) {
	d.figures = append(d.figures, fmt.Sprintf("%-42s %s", name, fmt.Sprintf(format, args...)))
}

// trinas runs a command, and shows it with its output.
func (d *demo) trinas(ctx context.Context, n *lab.Node, args ...string) error {
	out, err := n.CLI(ctx, args...)
	isLabs := func(arg string) bool { return strings.Contains(arg, d.lab.Dir) }
	d.say("%s# trinas %s", n.Name, strings.Join(slices.DeleteFunc(args, isLabs), " "))
	for line := range strings.Lines(string(out)) {
		fmt.Print("          ", line)
	}
	return err
}

func (d *demo) play(ctx context.Context) error {
	for _, act := range []func(context.Context) error{d.prepare, d.mirror, d.testCopy, d.loseOffice, d.bringBack, d.check} {
		if err := act(ctx); err != nil {
			return err
		}
	}
	fmt.Printf("\n%s\n\n", strings.Join(d.figures, "\n"))
	return nil
}

func (d *demo) prepare(ctx context.Context) (err error) {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if d.image, err = vm.Make(d.kernel, self, d.lab.Dir, "virtio_mmio", "virtio_blk", "virtio_console"); err != nil {
		return err
	}
	if d.office, d.far, err = d.lab.FormSites(ctx, volume); err != nil {
		return err
	}
	if err := d.lab.MoveAway(ctx, d.far, lab.MirrorLink()); err != nil {
		return err
	}
	d.idle = make([]byte, idleBytes)
	rand.Read(d.idle) // it cannot fail
	file := filepath.Join(d.lab.Dir, "disk.raw")
	if err := os.WriteFile(file, append(make([]byte, records.DiskBytes), d.idle...), 0o600); err != nil {
		return err
	}
	if _, err := d.office[0].CLI(ctx, "image", "import", volume, disk, file); err != nil {
		return err
	}
	for _, n := range d.office {
		if err := os.WriteFile(n.GuestFile("100"), []byte("agent: 1\nmemory: 128\nname: shop\nvirtio0: vms:100/vm-100-disk-0.raw\n"), 0o600); err != nil {
			return err
		}
	}
	d.say("the office is n1, n2 and n3; the far site is %s, behind 100 Mbit/s and 50 ms", d.far.Name)
	return d.boot(ctx, d.office[0])
}

// boot starts the guest as Proxmox would, and waits for its first new record.
func (d *demo) boot(ctx context.Context, n *lab.Node) error {
	if _, err := n.CLI(ctx, "image", "activate", volume, disk); err != nil {
		return err
	}
	run := len(d.firsts) + 1
	m, err := d.image.Start(ctx, n.Host, vm.Options{Name: fmt.Sprint("run", run), Dir: d.lab.Dir, Args: fmt.Sprint("run=", run),
		Disk: "nbd+unix:///" + volume + "/" + disk + "?socket=" + n.DiskSocket()})
	if err != nil {
		return err
	}
	d.guest = &records.Incarnation{Run: run, Machines: []*vm.Machine{m}}
	var said records.Said
	err = n.Await(ctx, "the guest's first record", func(context.Context) (bool, error) {
		said = d.guest.Said()
		return said.Written > 0 || said.Fault() != nil, nil
	})
	if d.firsts = append(d.firsts, said.Found+1); err == nil {
		d.say("the guest has booted on %s, has checked %d records, and writes more", n.Name, said.Found)
	}
	return errors.Join(err, said.Fault())
}

// stop cuts the guest's power, and returns what it has said.
func (d *demo) stop() (records.Said, error) {
	d.guest.Machine().Kill()
	said := d.guest.Said()
	return said, said.Fault()
}

func (d *demo) mirror(ctx context.Context) error {
	began := time.Now()
	if err := d.far.Mirror(ctx, d.office[0], []string{volume}, "--every", d.every.String()); err != nil {
		return err
	}
	d.say("trinas mirror offer on n1, and trinas mirror add on %s", d.far.Name)
	if err := d.far.AwaitCopies(ctx, 1, began); err != nil {
		return err
	}
	took := time.Since(began)
	first, err := d.far.MirrorStatus(ctx)
	if err = errors.Join(err, d.far.AwaitCopies(ctx, 1, time.Now())); err != nil {
		return err
	}
	second, err := d.far.MirrorStatus(ctx)
	d.figure("sent to the far site: first copy", "%s in %.1f s", text.Bytes(first.ReceivedBytes), took.Seconds())
	d.figure("sent to the far site: second copy", "%s", text.Bytes(second.ReceivedBytes-first.ReceivedBytes))
	_ = wait.Sleep(ctx, d.every/2)
	return errors.Join(err, d.trinas(ctx, d.far, "mirror", "status"))
}

// loseOffice cuts the office's cables too, so that its nodes do not even refuse connections.
func (d *demo) loseOffice(ctx context.Context) error {
	before, err := d.stop()
	lost := time.Now()
	for _, n := range d.office {
		n.Kill(syscall.SIGKILL)
		_ = n.Wait(ctx) // "signal: killed"
		err = errors.Join(err, d.lab.Cut(ctx, n))
	}
	if err != nil {
		return err
	}
	d.say("the office is dead; its guest had written %d records", before.Last)
	began := time.Now()
	if err := d.trinas(ctx, d.far, "mirror", "takeover", "office", "--yes", d.far.ConfigFlag()); err != nil {
		return err
	}
	ready := time.Since(began)
	if err := d.boot(ctx, d.far); err != nil {
		return err
	}
	found := d.guest.Said().Found
	if found == 0 || found > before.Last {
		return fmt.Errorf("the far site has %d of the office's %d records", found, before.Last)
	}
	missing := lost.Sub(before.Times[found-1])
	d.figure("data lost", "%.1f s (%d of %d records)", missing.Seconds(), before.Last-found, before.Last)
	d.figure("time to start at the far site", "%.1f s, of which the takeover took %.1f s", time.Since(began).Seconds(), ready.Seconds())
	if missing > 2*d.every {
		return fmt.Errorf("the copy was %s old", missing)
	}
	return nil
}

func (d *demo) bringBack(ctx context.Context) (err error) {
	n1 := d.office[0]
	for _, n := range d.office {
		err = errors.Join(err, d.lab.Heal(ctx, n), n.Start(ctx))
	}
	if err != nil {
		return err
	}
	if _, err := n1.CLI(ctx, "image", "activate", volume, disk); err == nil || !strings.Contains(err.Error(), "was taken over") {
		return fmt.Errorf("the office does not refuse to start its older guest: %v", err)
	}
	d.say("the office is back, and refuses to start its older guest")
	began := time.Now()
	if err := n1.Mirror(ctx, d.far, []string{volume, "--back", "office"}); err != nil {
		return err
	}
	d.say("trinas mirror offer --back office on %s, and trinas mirror add on n1", d.far.Name)
	if err := n1.AwaitCopies(ctx, 1, began); err != nil {
		return err
	}
	_ = wait.Sleep(ctx, 2*time.Second)
	before, err := d.stop()
	stopped := time.Now()
	if _, failure := d.far.CLI(ctx, "image", "deactivate", volume, disk); err != nil || failure != nil {
		return errors.Join(err, failure)
	}
	if err := d.trinas(ctx, n1, "mirror", "takeover", "far", "--stopped", "--yes", n1.ConfigFlag()); err != nil {
		return err
	}
	back, err := n1.MirrorStatus(ctx)
	if err = errors.Join(err, d.boot(ctx, n1)); err != nil {
		return err
	}
	if found := d.guest.Said().Found; found < before.Last {
		return fmt.Errorf("the guest has returned with %d of its %d records", found, before.Last)
	}
	d.figure("sent back to the office", "%s, for %d new records", text.Bytes(back.ReceivedBytes), before.Written)
	d.figure("data lost on the way back", "none; the guest was down for %.1f s", time.Since(stopped).Seconds())
	return nil
}

// check waits for mirroring to resume, and then reads the disk at both sites.
func (d *demo) check(ctx context.Context) error {
	before, err := d.far.MirrorStatus(ctx)
	said, fault := d.stop()
	if err := errors.Join(err, fault, d.far.AwaitCopies(ctx, 1, time.Now())); err != nil {
		return err
	}
	after, err := d.far.MirrorStatus(ctx)
	d.figure("sent to the far site after the return", "%s", text.Bytes(after.ReceivedBytes-before.ReceivedBytes))
	if err := errors.Join(err, d.trinas(ctx, d.far, "mirror", "verify", "office"), d.trinas(ctx, d.far, "restore", "office/100", "--as", "9100", d.far.ConfigFlag())); err != nil {
		return err
	}
	for n, file := range map[*lab.Node]string{d.office[1]: disk, d.far: "images/9100/vm-9100-disk-0.raw"} {
		data, err := n.CLI(ctx, "image", "export", volume, file, "-")
		if err == nil {
			err = d.checkDisk(data, said.Last)
		}
		if err != nil {
			return fmt.Errorf("%s on %s: %w", file, n.Name, err)
		}
	}
	d.say("both sites have all %d records of the guest's three runs, and the rest of its disk", said.Last)
	return nil
}

func (d *demo) checkDisk(data []byte, last uint64) error {
	if len(data) != records.DiskBytes+idleBytes || !bytes.Equal(data[records.DiskBytes:], d.idle) {
		return errors.New("the data that the guest has not written differs")
	}
	for want := (records.Record{Number: 1}); want.Number <= last; want.Number++ {
		if slices.Contains(d.firsts, want.Number) {
			want.Run++
		}
		if got, _, err := records.Parse(data[(want.Number-1)*records.Bytes:][:records.Bytes]); err != nil || got != want {
			return fmt.Errorf("in place of the record %+v is %+v (%v)", want, got, err)
		}
	}
	return nil
}
