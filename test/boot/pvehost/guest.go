package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	"trinas/agent/pve"
)

const ioTimeout = 15 * time.Second

// guest is the ID of a VM. It has no process. While it runs, its disk is active. While it stops, it writes for as
// long as the key "description" of its configuration says.
type guest int

func guestOf(sid string) guest {
	id, _ := strconv.Atoi(strings.TrimPrefix(sid, "vm:")) // there is no guest 0
	return guest(id)
}

func (g guest) sid() string     { return fmt.Sprintf("vm:%d", g) }
func (g guest) runFile() string { return fmt.Sprintf("/run/guest-%d", g) }
func (g guest) disk() string    { return fmt.Sprintf("images/%d/vm-%d-disk-0.raw", g, g) }

func (g guest) config() pve.GuestConfig {
	all, err := pve.Dir(pveDir).GuestConfigs(int(g))
	warn(err)
	return all[int(g)]
}

func (g guest) move(to host) error {
	const path = pveMount + "nodes/%s/qemu-server/%d.conf"
	return os.Rename(fmt.Sprintf(path, g.config().Node, g), fmt.Sprintf(path, to, g))
}

// image runs trinas image, unless the guest is on local storage.
func (g guest) image(verb string, args ...string) error {
	if !strings.HasPrefix(g.config().Value("scsi0"), "vms:") {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), ioTimeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "trinas", append([]string{"image", verb, "vms"}, args...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("guest %d: %s: %w: %s", g, verb, err, out)
	}
	return nil
}

func (h host) start(g guest) error {
	if exists(g.runFile()) {
		return nil
	}
	if err := g.image("activate", g.disk()); err != nil {
		h.event("%d stayed off", g)
		return err
	}
	defer h.event("%d started", g)
	return os.WriteFile(g.runFile(), nil, 0o644)
}

func (h host) stopAll(guests []guest, timeout time.Duration) {
	var all sync.WaitGroup
	for _, g := range guests {
		if !exists(g.runFile()) {
			continue
		}
		all.Go(func() {
			h.event("%d is stopping", g)
			if err := errors.Join(g.stop(timeout), os.Remove(g.runFile())); err != nil {
				h.event("FAILED: %v", err)
			} else {
				h.event("%d stopped", g)
			}
		})
	}
	all.Wait()
}

func (g guest) stop(timeout time.Duration) error {
	takes, err := time.ParseDuration(g.config().Value("description"))
	for began := time.Now(); err == nil && time.Since(began) < takes; time.Sleep(time.Second) {
		if time.Since(began) > timeout {
			return fmt.Errorf("guest %d was killed after %s", g, timeout)
		}
		err = g.image("import", fmt.Sprint("written-", g), "/etc/hostname", "--replace")
	}
	return errors.Join(err, g.image("deactivate", g.disk()))
}
