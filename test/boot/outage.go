package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"trinas/agent/drill"
	"trinas/test/lab"
)

// watchdogAfter is WatchdogSec= of the unit.
const watchdogAfter = 10 * time.Second

// standStill stops the primary's agent by SIGSTOP, as one that hangs whole: systemd misses its pings, ends it and starts it anew,
// while the others go on.
func (t *trial) standStill(ctx context.Context) error {
	m := t.nodes[0]
	if err := t.lead(ctx, m); err != nil {
		return err
	}
	t.forgetGaps()
	began := time.Now()
	if _, err := m.Run(ctx, "systemctl", "kill", "--signal=STOP", "trinas.service"); err != nil {
		return err
	}
	soon, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	err := m.Await(soon, "systemd's watchdog", func() error {
		out, err := m.Run(soon, "journalctl", "-u", "trinas", "-o", "cat", "_PID=1", fmt.Sprintf("--since=@%d", began.Unix()))
		if err == nil && !strings.Contains(string(out), "Watchdog timeout") {
			err = errors.New("it is content")
		}
		return err
	})
	if err != nil {
		return err
	}
	report("the primary's agent stands still: systemd ends it after", time.Since(began), watchdogAfter+time.Second)
	if err := t.othersGoOn(ctx, m); err != nil {
		return err
	}
	if err := t.reportGaps("meanwhile", m, 10*time.Second); err != nil {
		return err
	}
	if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
		return err
	}
	report("all UpToDate again after", time.Since(began), 0)
	return nil
}

// booted is an error unless all of a node of Proxmox has started, and systemd has never had to drop a job to get an order, this boot
// or at the shutdown before.
const booted = `set -e
for unit in trinas rrdcached pve-cluster corosync pve-ha-lrm pve-guests remote-fs-pre.target remote-fs.target; do systemctl is-active "$unit"; done
mountpoint /etc/pve
! journalctl -q -o cat | grep 'ordering cycle'`

// reboot reboots the whole cluster at once, with writers that wait for it as guests on other hosts would.
func (t *trial) reboot(ctx context.Context) error {
	for _, m := range t.nodes {
		if _, err := m.Run(ctx, "sh", "-c", "mkdir -p /var/log/journal && journalctl --flush"); err != nil { // it outlives the boot
			return err
		}
	}
	began := time.Now()
	if err := t.machines.Reboot(ctx, t.nodes); err != nil {
		return err
	}
	report("all three nodes rebooted at once: they are up after", time.Since(began), 0)
	if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
		return err
	}
	report("all UpToDate, and writes go on, after", time.Since(began), 0)
	for _, m := range t.nodes {
		if _, err := m.Run(ctx, "sh", "-c", booted); err != nil {
			return fmt.Errorf("a node of Proxmox has not come up whole: %w", err)
		}
	}
	return nil
}

// Of the files that are written while a disk is full.
const (
	fullSlots  = 64
	fullWrites = 200 // after it
)

// fillDisk fills a machine's data disk to the last block that root can have. Of what is free ext4 keeps 16 MiB for itself.
const fillDisk = `set -e
fallocate -l $(($(stat -f -c '(%f - 8192) * %S' /srv/trinas))) /srv/trinas/filler
! dd if=/dev/zero bs=1M >>/srv/trinas/filler`

// full fills one node's disk beside the data: reads and writes go on through every node, to old files and new ones, and status and journal
// say which disk it is. With the space back its replica catches up by itself, and has everything.
func (t *trial) full(ctx context.Context) error {
	m := t.nodes[1]
	var writers []*lab.Writer
	name := func(i int) string { return "full-" + t.nodes[i].Name }
	for i, m := range t.nodes {
		w := lab.NewWriter(m.File(volumeName, name(i), true), fullSlots, blockBytes)
		if err := w.Write(ctx, fullSlots); err != nil {
			return err
		}
		writers = append(writers, w)
	}
	began := time.Now()
	if _, err := m.Run(ctx, "sh", "-c", fillDisk); err != nil {
		return err
	}
	soon, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	other := t.nodes[0]
	err := other.Await(soon, "status to name the full disk", func() error {
		if out, err := other.Run(soon, "trinas", "status"); err != nil || !bytes.Contains(out, []byte("disk is full")) {
			return fmt.Errorf("trinas status: %v\n%s", err, out)
		}
		return nil
	})
	if err != nil {
		return err
	}
	report(m.Name+"'s disk is full: another node's status says so after", time.Since(began), 0)
	err = m.Await(soon, "its journal to say that it is out of space", func() error { // status may know a moment before
		if out, err := m.Run(soon, "journalctl", "-u", "trinas", "-b", "--no-pager"); err != nil || !bytes.Contains(out, []byte("out of space")) {
			return fmt.Errorf("journalctl -u trinas: %v", err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, w := range writers {
		if err := w.Write(soon, fullWrites); err != nil {
			return fmt.Errorf("%s is full, and writes through %s: %w", m.Name, t.nodes[i].Name, err)
		}
		file := lab.NewWriter(t.nodes[i].File(volumeName, "new-"+name(i), true), fullSlots, blockBytes)
		if err := file.Write(soon, fullSlots); err != nil {
			return fmt.Errorf("%s is full, and writes of a new file through %s: %w", m.Name, t.nodes[i].Name, err)
		}
	}
	if err := t.checkWriters(ctx, writers, name); err != nil {
		return err
	}
	began = time.Now()
	if _, err := m.Run(ctx, "rm", "/srv/trinas/filler"); err != nil {
		return err
	}
	if err := t.settled(ctx); err != nil {
		return err
	}
	report("there is space again: all UpToDate after", time.Since(began), 0)
	return t.checkWriters(ctx, writers, name)
}

// checkWriters reads what they have written through every node.
func (t *trial) checkWriters(ctx context.Context, writers []*lab.Writer, name func(int) string) error {
	for i, w := range writers {
		for _, through := range t.nodes {
			losses, err := w.Check(ctx, through.File(volumeName, name(i), false))
			if err != nil {
				return err
			}
			if losses != (drill.Losses{}) {
				return fmt.Errorf("%s through %s: %+v", name(i), through.Name, losses)
			}
		}
	}
	return nil
}
