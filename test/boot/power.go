package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"trinas/test/internal/wait"
	"trinas/test/lab"
)

// This file shuts the whole cluster down and boots it again: with three data nodes, and with two and a witness.

const powerPart = "power"

const (
	slowGuest = "15" // seconds that the last guest takes to stop
	// bootGap is how long the first node is alone. It is above the two minutes for which the agent can hold the boot back.
	bootGap = 130 * time.Second
	// waitedAtShutdown succeeds on a node that has waited for other nodes' guests. A container has no console.
	waitedAtShutdown = "journalctl -q -b -1 -u trinas-shutdown | grep 'before this node shuts down'"
	// awaitedAnnounced also needs trinas-announce.service on the slow guest's node.
	awaitedAnnounced = waitedAtShutdown + " | grep 'guests on .* use volume vms.* is still stopping its guests'"
)

func (t *trial) power(ctx context.Context) error {
	for _, w := range t.writers {
		if _, err := w.end(); err != nil {
			return err
		}
	}
	t.writers = nil
	dir := filepath.Join(t.repo.dir, "power")
	if err := os.CopyFS(dir, os.DirFS("test/boot/power")); err != nil {
		return err
	}
	n1, n3 := t.nodes[0], t.nodes[2]
	addGuests := func(seconds ...string) func(context.Context) error {
		return func(ctx context.Context) (err error) {
			for i, s := range seconds {
				_, failure := t.nodes[i].Run(ctx, "sh", filepath.Join(dir, "install.sh"), s)
				err = errors.Join(err, failure)
			}
			return err
		}
	}
	for _, step := range []func(context.Context) error{
		addGuests("0", "0", slowGuest),
		func(ctx context.Context) error { return t.rebootOne(ctx, n1) },
		func(ctx context.Context) error { return t.shutDownAll(ctx, "three nodes") },
		t.bootApart,
		t.makeWitness, addGuests("0", slowGuest),
		func(ctx context.Context) error { return t.rebootOne(ctx, n3) },
		func(ctx context.Context) error { return t.shutDownAll(ctx, "two nodes and a witness") },
		t.bootTooLate,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// rebootOne reboots a node of a healthy cluster, which must not wait.
func (t *trial) rebootOne(ctx context.Context, m *lab.Machine) error {
	if err := t.awaitScript(ctx, m, "trinas node ok-to-stop"); err != nil {
		return err
	}
	began := time.Now()
	if err := t.machines.PowerOff(ctx, m); err != nil {
		return err
	}
	report(m.Name+" alone is shut down after", time.Since(began), 0)
	if err := t.machines.PowerOn(ctx, m); err != nil {
		return err
	}
	if err := errors.Join(m.AwaitBoot(ctx), t.settled(ctx)); err != nil {
		return err
	}
	_, err := m.Run(ctx, "sh", "-c", "! "+waitedAtShutdown)
	return err
}

// shutDownAll powers all nodes off at once.
func (t *trial) shutDownAll(ctx context.Context, what string) error {
	began := time.Now()
	if err := t.machines.PowerOff(ctx, t.nodes...); err != nil {
		return err
	}
	report(what+": all are off, with a guest that takes "+slowGuest+" s, after", time.Since(began), 0)
	return nil
}

// stoppedInOrder succeeds if the guest has finished at the last shutdown, and the pool was unmounted after the agent's stop.
const stoppedInOrder = `set -ex
test "$(cat /var/guest.stopped)" = stopped
journalctl -q -b -1 -o cat | grep -E '^(Stopped trinas.service|Unmount.* srv-hdd.mount|Failed unmounting srv-hdd)' | tail -n 3 | cut -d ' ' -f 1 | xargs |
	grep -x 'Stopped Unmounting Unmounted'
`

const guestStarted = `test "$(systemctl is-active pve-guests)" = active && test "$(cat /var/guest.started)" = started`

// bootApart boots n1 long before the others. It must allow logins meanwhile, and start its guest once they have come.
func (t *trial) bootApart(ctx context.Context) error {
	first, began := t.nodes[0], time.Now()
	if err := t.machines.PowerOn(ctx, first); err != nil {
		return err
	}
	if err := t.awaitScript(ctx, first, "systemctl is-active systemd-user-sessions && systemctl is-active pveproxy"); err != nil {
		return err
	}
	report("n1 boots alone: logins and the web interface after", time.Since(began), 20*time.Second)
	if err := wait.Sleep(ctx, time.Until(began.Add(bootGap))); err != nil {
		return err
	}
	began = time.Now()
	if err := t.bootOthers(ctx, t.nodes); err != nil {
		return err
	}
	for _, m := range t.nodes {
		if err := t.awaitScript(ctx, m, guestStarted); err != nil {
			return err
		}
	}
	report(fmt.Sprintf("the others boot %s later: all guests have started after", bootGap), time.Since(began), 0)
	return t.settled(ctx)
}

// bootOthers boots all nodes but the first, and checks the last shutdown.
func (t *trial) bootOthers(ctx context.Context, withGuest []*lab.Machine) error {
	for _, m := range t.nodes[1:] {
		if err := t.machines.PowerOn(ctx, m); err != nil {
			return err
		}
	}
	for _, m := range withGuest {
		if err := m.AwaitBoot(ctx); err != nil {
			return err
		}
		if _, err := m.Run(ctx, "sh", "-c", stoppedInOrder); err != nil {
			return err
		}
	}
	for _, m := range t.nodes {
		if _, err := m.Run(ctx, "sh", "-c", awaitedAnnounced); err == nil {
			return nil
		}
	}
	return errors.New("no node has said that it waits for the slow guest")
}

// makeWitness replaces the cluster by one in which n3 is the witness. The guest of n1 waits only briefly at a boot.
func (t *trial) makeWitness(ctx context.Context) error {
	const wipe = `set -e
systemctl stop trinas.socket trinas.service
trinas wipe --yes "$(hostname)" --force --data-dir /srv/trinas
rm -rf /etc/pve/priv/trinas /etc/pve/nodes/*/qemu-server/20?.conf /etc/systemd/system/pve-guests.service.d
sed -i 's/^#startup_wait.*/startup_wait = "5s"/' /etc/trinas/trinas.toml
systemctl daemon-reload
systemctl start trinas.socket trinas.service`
	for _, m := range t.nodes {
		if _, err := m.Run(ctx, "sh", "-c", wipe); err != nil {
			return err
		}
	}
	first := t.nodes[0]
	if _, err := first.Run(ctx, "trinas", "init", "--data-dir", lab.MachineDataDir); err != nil {
		return err
	}
	for i, flags := range []string{"", " --witness"} {
		join, err := first.Run(ctx, "sh", "-c", "trinas token | grep '^ *trinas join'")
		if err == nil {
			_, err = t.nodes[i+1].Run(ctx, "sh", "-c", strings.TrimSpace(string(join))+flags)
		}
		if err != nil {
			return err
		}
	}
	_, err := first.Run(ctx, "trinas", "volume", "create", volumeName)
	return errors.Join(err, t.settled(ctx))
}

// bootTooLate boots the others only after the guest of n1 has given up. Health must name it until it is started.
func (t *trial) bootTooLate(ctx context.Context) error {
	const named = "trinas health | grep 'guests on n1 have not started after its boot.*: 201$'"
	first := t.nodes[0]
	if err := t.machines.PowerOn(ctx, first); err != nil {
		return err
	}
	if err := errors.Join(t.awaitScript(ctx, first, named), t.awaitScript(ctx, first, "grep -x 'stayed off' /var/guest.started")); err != nil {
		return err
	}
	if err := t.bootOthers(ctx, t.nodes[:2]); err != nil {
		return err
	}
	if err := errors.Join(t.settled(ctx), t.awaitScript(ctx, t.nodes[1], named), t.awaitScript(ctx, first, "guest start && trinas health")); err != nil {
		return err
	}
	fmt.Println("after node.startup_wait, health names the guest that stayed off, until it is started")
	return nil
}

// awaitScript waits until a shell script succeeds on a machine.
func (t *trial) awaitScript(ctx context.Context, m *lab.Machine, script string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*settleWithin)
	defer cancel()
	return m.Await(ctx, script, func() error {
		_, err := m.Run(ctx, "sh", "-c", script)
		return err
	})
}
