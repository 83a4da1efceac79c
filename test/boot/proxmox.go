package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"trinas/test/lab"
	"trinas/test/lab/guest"
)

// installDaemons installs a package that stands for pve-manager: its trigger restarts Proxmox's daemons, this one leaves a file.
const installDaemons = `set -e
mkdir -p /tmp/pve-manager/DEBIAN
cd /tmp/pve-manager/DEBIAN
printf '%s\n' 'Package: pve-manager' 'Version: 0' 'Architecture: all' 'Maintainer: nobody <nobody@invalid>' 'Description: stand-in' >control
echo 'interest-noawait pve-api-updates' >triggers
printf '%s\n' '#!/bin/sh' '[ "$1" != triggered ] || touch /run/pve-daemons-restarted' >postinst
chmod 755 postinst
dpkg-deb --build /tmp/pve-manager /tmp/pve-manager.deb
dpkg --install /tmp/pve-manager.deb
`

// daemonsRestarted is an error unless Proxmox's daemons were restarted since the last call, and so have the plugin as it is now.
func daemonsRestarted(ctx context.Context, m *lab.Machine) error {
	_, err := m.Run(ctx, "rm", "/run/pve-daemons-restarted")
	return err
}

// layOutProxmox puts what makes a machine look like a node of Proxmox into a folder that the machine sees, and returns the script that
// does it.
func layOutProxmox(ctx context.Context, dir string) (script string, err error) {
	return filepath.Join(dir, "install.sh"), errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS("test/boot/proxmox")),
		guest.Build(ctx, "trinas/test/boot/pmxcfs", filepath.Join(dir, "pmxcfs")),
		guest.Build(ctx, "trinas/test/boot/pvehost", filepath.Join(dir, "pvehost")))
}

// installProxmox does it to these machines.
func (t *trial) installProxmox(ctx context.Context, machines ...*lab.Machine) error {
	script, err := layOutProxmox(ctx, filepath.Join(t.repo.dir, "proxmox"))
	if err != nil {
		return err
	}
	for _, m := range machines {
		if _, err := m.Run(ctx, "sh", script); err != nil {
			return err
		}
	}
	return nil
}

// joinAgain makes a new node of a machine that had the package, and data of another cluster. Its
// data disk is not mounted yet.
const joinAgain = `set -e
apt-get install -y -q trinas
systemctl stop trinas.socket trinas.service
trinas wipe --yes "$(hostname)" --force --data-dir /srv/trinas
mkdir /mnt/disk
mount --bind --make-private /srv/trinas /mnt/disk
umount /srv/trinas
systemctl start trinas.socket trinas.service
`

// join has a fourth node of Proxmox join by itself, through the part of /etc/pve that only root may read. Each machine has an /etc/pve of
// its own: the invitation is carried over.
func (t *trial) join(ctx context.Context) error {
	m := t.spare
	if err := t.installProxmox(ctx, m); err != nil {
		return err
	}
	for _, member := range append(t.nodes, m) {
		if _, err := member.Run(ctx, "mkdir", "/etc/pve/nodes/"+m.Name); err != nil {
			return err
		}
	}
	if _, err := m.Run(ctx, "sh", "-c", joinAgain); err != nil {
		return err
	}
	began := time.Now()
	soon, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	name := "/etc/pve/priv/trinas/" + m.Name + ".json"
	err := m.Await(soon, "an invitation", func() error {
		for _, member := range t.nodes {
			invitation, err := member.Run(soon, "cat", name)
			if err == nil {
				_, err = m.Run(soon, "sh", "-c", `umask 077; mkdir -p "${1%/*}"; printf %s "$2" >"$1.new"; mv "$1.new" "$1"`, "sh", name, string(invitation))
				return err
			}
		}
		return errors.New("no member has written one")
	})
	if err != nil {
		return err
	}
	if err := awaitCommandOf(ctx, m, "a refusal for lack of the data disk", refusedWithoutDisk); err != nil {
		return err
	}
	if _, err := m.Run(ctx, "mount", "--bind", "/mnt/disk", lab.MachineDataDir); err != nil {
		return err
	}
	if err := logged(ctx, m, "pve-joined", 1); err != nil {
		return err
	}
	if _, err := m.Run(ctx, "sh", "-c", usesDataDisk); err != nil {
		return err
	}
	soon, cancel = context.WithTimeout(ctx, settleWithin)
	defer cancel()
	err = m.Await(soon, "the cluster to know it", func() error {
		st, err := t.status(soon, m)
		if err == nil && len(st.Nodes) != len(t.nodes)+1 {
			err = fmt.Errorf("it has %d nodes", len(st.Nodes))
		}
		return err
	})
	if err != nil {
		return err
	}
	report(m.Name+": a new node of Proxmox has joined by itself after", time.Since(began), 0)
	return t.settled(ctx)
}

// The ports that the manual lists as open: after the installation, and in a cluster.
const (
	openInstalled = "127.0.0.1:2049"
	openInCluster = "*:7370 127.0.0.1:111 127.0.0.1:2049 127.0.0.1:7372"
)

// awaitOpen waits until these ports are open on a machine, over TCP or UDP, and no others.
func awaitOpen(ctx context.Context, m *lab.Machine, want string) error {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	return m.Await(ctx, "its open ports", func() error {
		out, err := m.Output(ctx, "sh", "-c", "ss -Hltun | awk '{ print $5 }' | LC_ALL=C sort -u")
		if got := strings.Join(strings.Fields(string(out)), " "); err == nil && got != want {
			err = fmt.Errorf("they are %q, not %q", got, want)
		}
		return err
	})
}
