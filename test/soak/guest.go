package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/nfsgw/drive"
	"trinas/test/lab"
	"trinas/test/lab/vm"
	"trinas/test/soak/inside"
)

const (
	guestMemoryMiB = 256
	activationWait = 40 * time.Second // as for trinas image activate
)

// guest is a Linux guest whose disks are in the volumes.
type guest struct {
	id   int
	role string

	node    *lab.Node
	machine *vm.Machine // nil while it is off
	read    int         // chunks of the machine's console
	waits   *waitMeter
	*transcript
}

func (g *guest) String() string { return fmt.Sprintf("guest %d (%s)", g.id, g.role) }

func (g *guest) disks() []guestDisk { return guestDisks[g.id%restoredOffset] }

// follow reads what is new on a guest's console, and returns the guest's first failure.
func (s *soak) follow(g *guest) error {
	chunks := g.machine.Console.Chunks()
	var output []byte
	for _, c := range chunks[g.read:] {
		output = append(output, c.Bytes...)
	}
	g.read = len(chunks)
	g.add(output)
	if g.err != nil {
		return errors.Join(fmt.Errorf("%s on %s: %w", g, g.node.Name, g.err), s.logConsole(g, output))
	}
	return s.logConsole(g, output)
}

func (s *soak) logConsole(g *guest, output []byte) error {
	if len(output) == 0 {
		return nil
	}
	f, err := os.OpenFile(filepath.Join(s.out, fmt.Sprintf("guest-%d.log", g.id)), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(output)
	return errors.Join(err, f.Close())
}

// activate activates a guest's disks on a node. Like the plugin, it names the source of a live migration. Otherwise the
// agent would take the target for a second guest, and refuse it a disk that has a write cache.
func (s *soak) activate(ctx context.Context, g *guest, n *lab.Node, migratedFrom string) error {
	agent := control.NewClient(n.Socket())
	defer agent.Close()
	for _, m := range s.images(n, g.id) {
		if err := agent.ActivateForMigration(ctx, m.volume, m.path, migratedFrom, activationWait); err != nil {
			return fmt.Errorf("activate the disks of %s on %s: %w", g, n.Name, err)
		}
	}
	return nil
}

// startQEMU starts a guest's QEMU on a node, with the plugin's options for NBD. The database's disks have a write cache.
func (s *soak) startQEMU(ctx context.Context, g *guest, n *lab.Node, mode, incoming string) (*vm.Machine, error) {
	args := []string{"-cpu", "Nehalem,+rdrand"} // AVX is slow in emulation
	cache := ""
	if g.role == inside.Database {
		cache = drive.WriteBackPrefix
	}
	for i, m := range s.images(n, g.id) {
		serial := g.disks()[i].serial
		args = append(args,
			"-blockdev", "driver=raw,node-name="+serial+",discard=unmap,detect-zeroes=unmap,file.driver=nbd,file.reconnect-delay=4294967295,"+
				"file.server.type=unix,file.server.path="+n.DiskSocket()+",file.export="+cache+m.volume+"/"+m.path,
			// An I/O error must reach the guest, where it fails the run.
			"-device", "virtio-blk-device,drive="+serial+",werror=report,rerror=report,id="+deviceID(serial)+",serial="+serial)
	}
	if g.disks()[0].serial != inside.SystemDisk {
		args = append(args, "-drive", "if=none,id=system,format=raw,readonly=on,file="+filepath.Join(s.guestFiles, "root.raw"),
			"-device", "virtio-blk-device,drive=system,serial="+inside.SystemDisk)
	}
	s.machines++
	return s.image.Start(ctx, n.Host, vm.Options{
		Name: fmt.Sprint("qemu", s.machines), Dir: s.lab.Dir, MemoryMiB: guestMemoryMiB, Incoming: incoming,
		Args: "role=" + g.role + " mode=" + mode, QEMU: args,
	})
}

// boot starts a guest, which fails later unless its disk has what is expected.
func (s *soak) boot(ctx context.Context, g *guest, n *lab.Node, mode string, expected ledger) error {
	if err := s.activate(ctx, g, n, ""); err != nil {
		return err
	}
	m, err := s.startQEMU(ctx, g, n, mode, "")
	if err != nil {
		return err
	}
	g.node, g.machine, g.read, g.transcript = n, m, 0, newTranscript(expected)
	s.running = append(s.running, g)
	g.waits, err = startWaitMeter(m, g.disks())
	return err
}

// powerOff cuts a guest's power. Its ledger is then final.
func (s *soak) powerOff(g *guest) error {
	err := s.noteWait(g)
	g.machine.Kill()
	err = errors.Join(err, s.follow(g))
	g.machine = nil
	s.running = slices.DeleteFunc(s.running, func(other *guest) bool { return other == g })
	return err
}

// finish waits until a guest has done its last task, and then turns it off and deactivates its disks.
func (s *soak) finish(ctx context.Context, g *guest, task string) error {
	err := s.await(ctx, task+" of "+g.String(), guestLimit, func(context.Context) error {
		if !g.done {
			return fmt.Errorf("see guest-%d.log", g.id)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return errors.Join(s.powerOff(g), s.deactivate(ctx, g, g.node))
}

func (s *soak) deactivate(ctx context.Context, g *guest, n *lab.Node) (err error) {
	for _, m := range s.images(n, g.id) {
		err = errors.Join(err, s.commands(ctx, n, []string{"image", "deactivate", m.volume, m.path}))
	}
	return err
}

// migrate moves a guest live. As in Proxmox, its disks are active on both nodes meanwhile.
func (s *soak) migrate(ctx context.Context, g *guest, to *lab.Node) error {
	from, uri := g.node, fmt.Sprintf("tcp:%s:%d", to.Addr, 20000+s.machines)
	if err := s.activate(ctx, g, to, from.Name); err != nil {
		return err
	}
	target, err := s.startQEMU(ctx, g, to, inside.Work, uri)
	if err != nil {
		return err
	}
	waits, err := startWaitMeter(target, g.disks())
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, guestLimit)
	defer cancel()
	if _, err := g.machine.Migrate(limited, target, uri); err != nil {
		return err
	}
	err = s.noteWait(g)
	g.machine.Kill()
	err = errors.Join(err, s.follow(g))
	g.node, g.machine, g.read, g.waits = to, target, 0, waits
	return errors.Join(err, s.deactivate(ctx, g, from))
}

// awaitProgress waits until the running guests have booted, and have then advanced each of their counters.
func (s *soak) awaitProgress(ctx context.Context) error {
	before := map[*guest]ledger{}
	return s.await(ctx, "the guests' progress", guestLimit, func(context.Context) (err error) {
		for _, g := range s.running {
			if g.ready && before[g] == nil {
				before[g] = maps.Clone(g.ledger)
			}
			if !g.ready || !g.ledger.exceeds(before[g]) {
				err = fmt.Errorf("%s on %s is at [%s]", g, g.node.Name, g.ledger)
			}
		}
		return err
	})
}
