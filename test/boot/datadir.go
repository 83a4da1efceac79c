package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// usesDataDisk succeeds if the agent has its node on the data disk, and the conffile is unchanged.
const usesDataDisk = `set -ex
trinas status --json | grep -q '"data_dir": "/srv/trinas"'
test -e /srv/trinas/node.json
test -z "$(ls -A /var/lib/trinas)"
test -z "$(dpkg --verify trinas | grep trinas.toml)"
`

// refusedWithoutDisk succeeds once both trinas and systemd say why a node does not join.
const refusedWithoutDisk = `trinas status | grep -q 'would be on the root file system' &&
systemctl show -P StatusText trinas | grep -q 'would be on the root file system'`

// moveData moves a node's data to the directory $1. A directory in the unit's private
// /var/tmp is refused first.
const moveData = `set -ex
trinas node ok-to-stop --wait
systemctl stop trinas.socket trinas.service
trinas node move-data /var/tmp/trinas 2>&1 | grep -q 'trinas.service cannot keep data in /var/tmp'
trinas node move-data "$1"
systemctl start trinas
trinas status --json | grep -q "\"data_dir\": \"$1\""
`

// dataDir checks the manual's --data-dir inside the unit's sandbox, on the first node and on those that
// inherit it. One node then moves its data to the default directory and back.
func (t *trial) dataDir(ctx context.Context) error {
	for _, m := range t.nodes {
		if _, err := m.Run(ctx, "sh", "-c", usesDataDisk); err != nil {
			return err
		}
	}
	for _, dir := range []string{"/var/lib/trinas", "/srv/trinas"} {
		if _, err := t.nodes[2].Run(ctx, "sh", "-c", moveData, "sh", dir); err != nil {
			return err
		}
		if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
			return err
		}
	}
	if _, err := t.nodes[2].Run(ctx, "sh", "-c", usesDataDisk); err != nil {
		return err
	}
	fmt.Println("data directory: chosen once, inherited by the other nodes, moved away and back")
	return nil
}

// replaceDisk gives a diskless node a new disk, which is mounted while the agent runs in its sandbox.
const replaceDisk = `set -ex
trinas status | grep -q 'n3 runs without its data disk'
mount -t tmpfs -o size=4G,mode=700 new-disk /srv/trinas
trinas node rebuild
test -e /srv/trinas/node.json
`

// deadDisk takes a node's disk away while its agent is stopped. The others name the guests that the
// part HA has left there. The node then serves without its disk, and gets a new one.
func (t *trial) deadDisk(ctx context.Context) error {
	m, other := t.nodes[2], t.nodes[0]
	began := time.Now()
	if _, err := m.Run(ctx, "sh", "-c", "systemctl stop trinas.socket trinas.service && umount /srv/trinas"); err != nil {
		return err
	}
	soon, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	err := other.Await(soon, "health to name the guests", func() error {
		_, err := other.Run(soon, "sh", "-c", `trinas health | grep '^CRITICAL: guests hang on n3, .*: vm:102, vm:103'`)
		return err
	})
	if err != nil {
		return err
	}
	report("an agent is stopped under its guests: health is CRITICAL after", time.Since(began), 30*time.Second)
	began = time.Now()
	if _, err := m.Run(ctx, "systemctl", "start", "trinas"); err != nil {
		return err
	}
	if err := write(ctx, m, guestFolder(ownGuest), guestImage(ownGuest), 4); err != nil {
		return err
	}
	report("started without its disk, it serves its guests after", time.Since(began), 15*time.Second)
	if _, err := m.Run(ctx, "sh", "-c", replaceDisk); err != nil {
		return err
	}
	return errors.Join(t.settled(ctx), write(ctx, m, guestFolder(ownGuest), guestImage(ownGuest), 5))
}
