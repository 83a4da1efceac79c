package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"trinas/test/lab"
)

// nextStartFromRootPart needs release 0.3.0 as the older package, so it runs only if it is named.
const nextStartFromRootPart = "next start from root"

// nextStartTools begins each script of this file.
const nextStartTools = `set -ex
toml=/etc/trinas/trinas.toml
pid() { systemctl show -P MainPID trinas; }
# says STATUS TEXT COMMAND...: the command ends with that status, and prints the text.
says() {
	want=$1 text=$2 status=0
	shift 2
	"$@" >/tmp/said 2>&1 || status=$?
	test $status = "$want" && grep -qF -- "$text" /tmp/said || { cat /tmp/said >&2; return 1; }
}
# soon COMMAND... repeats the command until it succeeds, for about two minutes at most.
soon() {
	for try in $(seq 240); do "$@" 2>/dev/null && return; sleep 0.5; done
	"$@"
}
install_package() { apt-get install -y -q --reinstall trinas; }
# refused TEXT: the commands and the package name the cause, and the agent keeps running.
refused() {
	before=$(pid)
	says 100 "$1" install_package
	grep -F 'dpkg --configure -a' /tmp/said
	says 2 "$1" trinas check
	says 2 "$1" trinas node ok-to-stop
	test "$(pid)" = "$before"
}
# completed: dpkg completes the upgrade, with a restart.
completed() {
	before=$(pid)
	dpkg --configure -a
	test "$(pid)" != "$before"
	says 0 'trinas is installed' dpkg-query -W -f '${Package} is ${db:Status-Status}' trinas
}
`

// nextStartStep is a script for one machine. It runs after nextStartTools.
type nextStartStep struct {
	on           *lab.Machine
	what, script string
}

func (s nextStartStep) run(ctx context.Context) error {
	began := time.Now()
	if _, err := s.on.Run(ctx, "sh", "-c", nextStartTools+s.script); err != nil {
		return fmt.Errorf("%s: %w", s.what, err)
	}
	report(s.on.Name+": "+s.what, time.Since(began), 0)
	return nil
}

// nextStart makes the mistakes on n1 that would show only at its next start.
func (t *trial) nextStart(ctx context.Context) error {
	n1, n2 := t.nodes[0], t.nodes[1]
	for _, step := range []nextStartStep{
		{n1, "a typing error: apt, check and ok-to-stop refuse", `
			cp -p $toml /root/trinas.toml
			trinas check | grep 'the agent would start'
			sed -i '1i log_levle = "info"' $toml
			refused log_levle`},
		{n2, "another node's health and ok-to-stop name it", `
			soon says 1 'node n1 would not restart properly' trinas health
			says 2 log_levle trinas node ok-to-stop n1`},
		{n1, "corrected, the upgrade completes", `
			cp /root/trinas.toml $toml
			trinas node ok-to-stop
			completed`},
		{n1, "links into /root and into a hanging /etc/pve", `
			ln -sf /root/trinas.toml $toml
			says 2 'is a link to /root/trinas.toml' trinas check
			cp /root/trinas.toml /etc/pve/trinas.toml
			ln -sf /etc/pve/trinas.toml $toml
			refused 'is a link to /etc/pve/trinas.toml'
			systemctl kill --signal=STOP pve-cluster
			says 1 'is a link to /etc/pve' dpkg --configure -a
			says 2 'is a link to /etc/pve' trinas check
			systemctl kill --signal=CONT pve-cluster
			rm $toml /etc/pve/trinas.toml
			cp -p /root/trinas.toml $toml
			completed`},
		{n1, "a read that hangs ends the test in time", `
			mkdir /srv/trinas/volumes/hangs
			mkfifo -m 644 /srv/trinas/volumes/hangs/checkpoint
			says 2 'did not finish' trinas check
			rm -r /srv/trinas/volumes/hangs`},
		// The running agent keeps its access through a group, as root's did up to 0.3.0. Otherwise it would
		// become diskless at its next new file, and a diskless node may stop.
		{n1, "a closed parent of the data; diskless, the upgrade works", `
			dropin=/run/systemd/system/trinas.service.d/staff.conf
			mkdir -p ${dropin%/*}
			printf '[Service]\nSupplementaryGroups=staff\n' >$dropin
			systemctl daemon-reload
			systemctl restart trinas
			soon trinas node ok-to-stop
			rm $dropin
			systemctl daemon-reload
			chgrp staff /srv
			chmod 750 /srv
			refused 'chmod o+x /srv'
			systemctl restart trinas
			soon says 2 'runs without its data disk' trinas check
			completed
			chgrp root /srv
			chmod 755 /srv
			systemctl restart trinas`},
		{n1, "a private trinas.toml; health says why the agent is down", `
			chmod 600 $toml
			says 2 'chgrp trinas' trinas check
			says 2 'chgrp trinas' trinas node ok-to-stop
			systemctl restart --no-block trinas
			soon says 2 'the agent cannot start: read configuration' trinas health
			sh -ec "$(grep -m1 -o 'chgrp trinas .*' /tmp/said)"
			soon says 0 OK trinas health`},
		{n1, "the agent is down: the upgrade only warns", `
			systemctl stop trinas.socket trinas.service
			chmod 750 /srv
			says 0 'warning: the agent will not start properly' install_package
			chmod 755 /srv
			systemctl restart trinas`},
		{n1, "its port is in use: health says so", `
			systemctl stop trinas.socket trinas.service
			perl -MIO::Socket::INET -e '$s = IO::Socket::INET->new(LocalPort => 7370, Listen => 1, ReuseAddr => 1) or die;
				open F, ">/tmp/listens"; sleep 300' >/dev/null 2>&1 &
			soon rm /tmp/listens
			systemctl start --no-block trinas
			soon says 2 'address already in use' trinas health
			kill $!
			soon says 0 OK trinas health
			systemctl restart trinas
			rm /root/trinas.toml`},
	} {
		if err := step.run(ctx); err != nil {
			return err
		}
		if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
			return fmt.Errorf("after %s: %w", step.what, err)
		}
	}
	return nil
}

// nextStartFromRoot upgrades a single node from 0.3.0, whose agent could use what the user trinas cannot.
func (t *trial) nextStartFromRoot(ctx context.Context) error {
	m := t.spare
	if err := errors.Join(t.repo.publish(ctx, t.repo.older, t.repo.newer), t.addRepository(ctx, m)); err != nil {
		return err
	}
	for _, step := range []nextStartStep{
		{m, "0.3.0 on a disk of mode 750", `
			apt-get install -y -q trinas=` + t.repo.older.version + `
			chmod 750 /srv/trinas
			trinas init --name solo --data-dir /srv/trinas/data
			trinas volume create vms
			cp -al /srv/trinas/data /srv/trinas/copy`},
		{m, "the upgrade is refused for the mode, then for hard links", `
			before=$(pid)
			says 100 'chmod o+x /srv/trinas' install_package
			says 2 'chmod o+x /srv/trinas' trinas check
			chmod o+x /srv/trinas
			says 1 'remove the other hard link' dpkg --configure -a
			trinas volume create more
			test "$(pid)" = "$before"`},
		{m, "corrected, the upgrade completes", `
			rm -r /srv/trinas/copy
			completed
			test "$(stat -c %U "/proc/$(pid)")" = trinas
			trinas ls more`},
		{m, "without its directory, the agent says what it waits for", `
			systemctl stop trinas.socket trinas.service
			rm -r /var/lib/trinas-state
			chmod 750 /srv/trinas
			systemctl start --no-block trinas
			soon says 1 'waits for its data directory' trinas ls vms
			grep -F '/etc/trinas/trinas.auto.toml names this directory' /tmp/said
			chmod o+x /srv/trinas
			soon trinas ls vms`},
	} {
		if err := step.run(ctx); err != nil {
			return err
		}
	}
	return nil
}
