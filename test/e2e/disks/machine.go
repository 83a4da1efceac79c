package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"trinas/test/e2e/ask"
	"trinas/test/lab/vm"
)

const migratePort = "4444"

// object is one of QEMU's options in JSON.
type object = map[string]any

// options say how a guest has its disks.
type options struct {
	file     bool // by NFS, as a file
	iothread bool
	through  bool // no write cache
}

// blockdev is what QEMU opens: Trinas::Disk::blockdev of the plugin returns the same.
func (s *scenario) blockdev(n *node, disk string, file bool) (object, error) {
	if file {
		return object{"driver": "nfs", "server": object{"type": "inet", "host": "127.0.0.1"}, "path": "/" + s.volume + "/" + path(disk)}, nil
	}
	d, err := n.agent.Disk(s.ctx, s.volume, path(disk))
	return object{
		"driver": "nbd", "server": object{"type": "unix", "path": d.Socket}, "export": d.Export,
		"reconnect-delay": uint32(1<<32 - 1), "open-timeout": 15,
	}, err
}

// format is the node on top of it as Proxmox builds it, of the names fNAME and eNAME.
func format(name string, file object) object {
	f := object{"driver": "raw", "node-name": "f" + name, "file": file}
	file["node-name"] = "e" + name
	for _, o := range []object{f, file} {
		o["discard"], o["detect-zeroes"], o["read-only"] = "unmap", "unmap", false
		o["cache"] = object{"direct": true, "no-flush": false}
	}
	return f
}

// start starts a machine for the guest on a node: to boot, or to wait for it there.
func (g *guest) start(n *node, opt options, incoming string) (*vm.Machine, error) {
	var args []string
	if opt.iothread { // without KVM only PCI has it
		args = append(args, "-machine", "pcie=on", "-object", "iothread,id=io")
	}
	for i, disk := range g.disks {
		file, err := g.blockdev(n, disk, opt.file)
		if err != nil {
			return nil, err
		}
		drive := fmt.Sprintf("drive%d", i)
		b, err := json.Marshal(object{
			"driver": "throttle", "throttle-group": "throttle-" + drive, "node-name": drive, "file": format(fmt.Sprint(i), file),
			"discard": "unmap", "detect-zeroes": "unmap", "read-only": false,
		})
		if err != nil {
			return nil, err
		}
		device := "virtio-blk-device,drive=" + drive
		if opt.iothread {
			device = "virtio-blk-pci,iothread=io,drive=" + drive
		}
		if opt.through {
			device += ",write-cache=off"
		}
		args = append(args, "-object", "throttle-group,id=throttle-"+drive, "-blockdev", string(b), "-device", device)
	}
	g.machines++
	return g.image.Start(g.ctx, n.host(), vm.Options{
		Name: fmt.Sprintf("m%d", g.machines), Dir: g.dir, Args: fmt.Sprintf("run=%d", g.run), Incoming: incoming, QEMU: args,
	})
}

// boot starts a guest and waits until it works. copied is what is on its first disk; "": nothing.
func (s *scenario) boot(n *node, opt options, copied string, disks ...string) (*guest, error) {
	s.boots++
	g := &guest{scenario: s, run: s.boots, node: n, disks: disks, said: map[string]int{}, disk: make([]byte, diskBytes)}
	var err error
	if copied != "" {
		if g.disk, err = os.ReadFile(copied); err != nil {
			return nil, err
		}
	}
	for i := range uint64(workers) {
		g.workers = append(g.workers, newSteps(g.run, i))
	}
	if err := s.activate(n, disks...); err != nil {
		return nil, err
	}
	if g.machine, err = g.start(n, opt, ""); err != nil {
		return nil, err
	}
	if err := ask.Await(g.ctx, waitTimeout, "the guest to boot", func() (bool, error) { return g.ready, g.fault() }); err != nil {
		return nil, err
	}
	return g, g.goesOn()
}

// move moves the guest in the midst of its work, as Proxmox does: its disks are activated where it goes to while they are active where it is.
func (g *guest) move(to *node) (downtime time.Duration, err error) {
	if err := g.activate(to, g.disks...); err != nil {
		return 0, err
	}
	uri := "tcp:" + to.Address + ":" + migratePort
	target, err := g.start(to, options{}, uri)
	if err != nil {
		return 0, err
	}
	g.measure()
	m, err := g.machine.Migrate(g.ctx, target, uri)
	if err != nil {
		return 0, err
	}
	g.machine.Kill()
	g.listen()
	from := g.node
	g.machine, g.chunks, g.node = target, 0, to
	if err := g.goesOn(); err != nil {
		return 0, err
	}
	fmt.Printf("= %s to %s: stood still for %d ms, longest step %d ms\n", from.Name, to.Name, m.Downtime.Milliseconds(), g.longest.Milliseconds())
	return m.Downtime, g.deactivate(from, g.disks...)
}

// end ends the guest.
func (g *guest) end() error {
	g.machine.Kill()
	return g.deactivate(g.node, g.disks...)
}

// begin has QEMU do something in the background.
func (g *guest) begin(command string, arguments object) error {
	arguments["job-id"], arguments["auto-dismiss"] = "job", false
	return g.machine.Do(command, arguments, nil)
}

// finish waits for the end of that. ready is called once when it would go on until it is told to end.
func (g *guest) finish(ready func() error) error {
	told := false
	err := ask.Await(g.ctx, waitTimeout, "QEMU's job", func() (bool, error) {
		var jobs []struct{ Status, Error string }
		if err := g.machine.Do("query-jobs", nil, &jobs); err != nil {
			return false, err
		}
		for _, j := range jobs {
			switch {
			case j.Error != "":
				return false, errors.New(j.Error)
			case j.Status == "ready" && !told:
				told = true
				return false, ready()
			case j.Status == "concluded":
				return true, g.fault()
			}
		}
		return false, g.fault()
	})
	if err != nil {
		return err
	}
	return g.machine.Do("job-dismiss", object{"id": "job"}, nil)
}

// add has QEMU open one more disk, under the name fNAME.
func (g *guest) add(name, disk string) error {
	file, err := g.blockdev(g.node, disk, false)
	if err != nil {
		return err
	}
	return g.machine.Do("blockdev-add", format(name, file), nil)
}
