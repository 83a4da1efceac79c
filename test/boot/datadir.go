package main

import (
	"context"
	"errors"
	"fmt"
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

// dataDir checks README's --data-dir inside the unit's sandbox, on the first node and on those that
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
