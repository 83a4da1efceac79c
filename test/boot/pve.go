package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"trinas/test/lab"
)

// hangings are the ways in which Proxmox's cluster file system can fail whoever looks at it, by the signal that its stand-in gets.
func hangings() []struct{ signal, what string } {
	return []struct{ signal, what string }{
		{"STOP", "takes no requests"}, {"USR1", "answers none that it took"}, {"KILL", "was killed"},
	}
}

// inVain succeeds once trinas-pve.service waits for the cluster file system in the kernel, or that is dead. It must not look there itself.
const inVain = `systemctl is-failed -q pve-cluster.service || grep -q request_wait_answer /proc/$(systemctl show -P MainPID trinas-pve)/task/*/wchan`

// hangProxmox has /etc/pve fail on every node, in each way. The agent of a primary is killed meanwhile, and another restarted: both
// serve again as at any other time. When /etc/pve is back, so are invitations.
func (t *trial) hangProxmox(ctx context.Context) error {
	m, other := t.nodes[0], t.nodes[1]
	for _, h := range hangings() {
		if err := t.lead(ctx, m); err != nil {
			return err
		}
		for _, node := range t.nodes {
			if _, err := node.Run(ctx, "systemctl", "kill", "--signal="+h.signal, "pve-cluster.service"); err != nil {
				return err
			}
			if err := awaitCommandOf(ctx, node, "its agent to ask in vain", inVain); err != nil {
				return err
			}
		}
		if err := t.report(ctx); err != nil {
			return fmt.Errorf("/etc/pve %s: %w", h.what, err)
		}
		t.forgetGaps()
		if _, err := m.Run(ctx, "systemctl", "kill", "--signal=KILL", "trinas.service"); err != nil {
			return err
		}
		if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
			return fmt.Errorf("/etc/pve %s, and the agent was killed: %w", h.what, err)
		}
		if err := t.reportGaps("/etc/pve "+h.what+", "+m.Name+"'s agent is killed", nil, 5*time.Second); err != nil {
			return err
		}
		if _, err := other.Run(ctx, "systemctl", "restart", "trinas.service"); err != nil {
			return err
		}
		if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
			return fmt.Errorf("/etc/pve %s, and the agent was restarted: %w", h.what, err)
		}
		if err := t.reportGaps("/etc/pve "+h.what+", "+other.Name+"'s agent is restarted", nil, 2*time.Second); err != nil {
			return err
		}
		if err := t.mendProxmox(ctx, "after-"+strings.ToLower(h.signal)); err != nil {
			return fmt.Errorf("/etc/pve is back after it %s: %w", h.what, err)
		}
	}
	return nil
}

// mendProxmox brings /etc/pve back on every node, with one more node of Proxmox in it, and waits until that is invited.
func (t *trial) mendProxmox(ctx context.Context, name string) error {
	for _, node := range t.nodes {
		_, err := node.Run(ctx, "sh", "-c", `systemctl kill --signal=KILL pve-cluster; systemctl restart pve-cluster && mkdir "/etc/pve/nodes/$1"`, "sh", name)
		if err != nil {
			return err
		}
	}
	began := time.Now()
	soon, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	err := t.nodes[0].Await(soon, "an invitation", func() (err error) {
		for _, node := range t.nodes {
			if _, err = node.Run(soon, "test", "-e", "/etc/pve/priv/trinas/"+name+".json"); err == nil {
				return nil
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	report("/etc/pve is back, nodes are invited again after", time.Since(began), 0)
	for _, node := range t.nodes {
		if _, err := node.Run(ctx, "rmdir", "/etc/pve/nodes/"+name); err != nil {
			return err
		}
	}
	return nil
}

// awaitCommandOf waits until a shell command succeeds on a machine.
func awaitCommandOf(ctx context.Context, m *lab.Machine, what, command string) error {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	return m.Await(ctx, what, func() error {
		_, err := m.Run(ctx, "sh", "-c", command)
		return err
	})
}
