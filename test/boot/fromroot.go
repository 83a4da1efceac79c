package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"trinas/test/lab"
)

// fromRootPart needs release 0.3.0 as the older package, so it runs only if it is named.
const fromRootPart = "from root"

// plantFiles adds $1 empty files to the volume's objects. A million real ones would take too long.
const plantFiles = `set -e
cd /srv/trinas/volumes/*/objects
perl -e 'umask 077; mkdir sprintf "%02x", $_ for 0 .. 255;
	for (1 .. $ARGV[0]) { open my $f, ">", sprintf "%02x/%016x", $_ % 256, (1 << 40) + $_ or die $! }' "$1"
sync
`

// interruptUpgrade kills dpkg and its scripts while they change the owners.
const interruptUpgrade = `set -e
cd /tmp && apt-get download -q trinas
setsid dpkg -i trinas_*.deb >dpkg.log 2>&1 &
until test "$(stat -c %U /srv/trinas/volumes)" = trinas; do sleep 0.02; done
kill -KILL -$!
test -n "$(find /srv/trinas/volumes -user root | head -1)"
`

// isRootsAgain checks a node after the way back.
const isRootsAgain = `set -ex
test "$(stat -c %U "/proc/$(systemctl show -P MainPID trinas)")" = root
test -z "$(find /srv/trinas /run/trinas ! -type s ! -user root)"
grep -q /srv/trinas /etc/trinas/trinas.auto.toml
`

// fromRoot upgrades a cluster whose agents run as root, under load. n1 has a million files. n2's upgrade is
// interrupted. n3 then moves its data, which records the directory in the new place, and is downgraded:
// by the manual's commands, and after a removal.
func (t *trial) fromRoot(ctx context.Context) error {
	n1, n2, n3 := t.nodes[0], t.nodes[1], t.nodes[2]
	if err := t.repo.publish(ctx, t.repo.older, t.repo.newer); err != nil {
		return err
	}
	_, goBack, err := manualScripts("### Back to 0.3.0", t.repo)
	if err != nil {
		return err
	}
	creating, stop := context.WithCancel(ctx)
	defer stop()
	created := make(chan error, 1)
	go func() { created <- createFiles(creating, n1) }()
	const install = "apt-get update -q && apt-get install -y -q --allow-downgrades --reinstall trinas="
	older, newer := install+t.repo.older.version, install+t.repo.newer.version+" && "+ownsAllFiles
	for _, step := range []struct {
		on                *lab.Machine
		what, script, arg string
	}{
		{n1, "", plantFiles, "1000000"},
		{n1, "", "systemd-analyze security --no-pager trinas.service | tail -1", ""},
		{n1, "0.3.0 over itself", older, ""},
		{n1, "from 0.3.0, a million files", newer, ""},
		{n2, "", plantFiles, "200000"},
		{n2, "an interrupted upgrade", interruptUpgrade, ""},
		{n2, "its completion", "dpkg --configure -a && " + ownsAllFiles, ""},
		{n3, "0.3.0 over itself", older, ""},
		{n3, "from 0.3.0", newer, ""},
		{n3, "", moveData, "/var/lib/trinas"},
		{n3, "", moveData + "rm /etc/trinas/trinas.auto.toml", "/srv/trinas"},
		{n3, "", editNode, ""},
		{n3, "a refused downgrade", refusedDowngrade(t.repo.older, `1i state_dir = "/var/lib/trinas-state"`, "state_dir"), ""},
		{n3, "back to 0.3.0", goBack + hasNoNewerUnit + "\n" + isRootsAgain, ""},
		{n3, "from 0.3.0 again", newer, ""},
		{n3, "removed, then 0.3.0", "trinas node prepare-downgrade 0.3.0 && apt-get remove -y -q trinas && " + older + "\n" + isRootsAgain, ""},
		{n3, "from 0.3.0 once more", newer, ""},
	} {
		if err := t.timeStep(ctx, step.on, step.what, step.script, step.arg); err != nil {
			return fmt.Errorf("%s: %w", step.what, err)
		}
	}
	stop()
	return errors.Join(<-created, t.data(ctx))
}

// timeStep runs a script on the primary. It reports the writers' pauses, or without a title its output.
func (t *trial) timeStep(ctx context.Context, m *lab.Machine, title, script, arg string) error {
	if err := t.lead(ctx, m); err != nil {
		return err
	}
	t.forgetGaps()
	began := time.Now()
	out, err := m.Run(ctx, "sh", "-c", script, "sh", arg)
	took := time.Since(began)
	if err != nil {
		return err
	}
	if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil || title == "" {
		fmt.Print(string(out))
		return err
	}
	report(m.Name+": "+title, took, 0)
	return t.reportGaps(m.Name+": "+title, nil, 0)
}

// createFiles makes two new files a second until ctx ends, so that the older agents keep creating objects.
func createFiles(ctx context.Context, m *lab.Machine) error {
	for n := 0; ; n++ {
		file := m.File(volumeName, fmt.Sprint("new-", n), true)
		err := file.Write(ctx, block(uint64(n)+1), 0)
		file.Close()
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		time.Sleep(500 * time.Millisecond)
	}
}
