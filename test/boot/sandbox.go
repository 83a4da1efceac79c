package main

import (
	"context"
	"errors"
	"fmt"
)

// probeSandbox tries what a compromised agent would, in the running agent's mount namespace and as its
// user. The first loop keeps root's user ID, so that only the mounts protect.
const probeSandbox = `set -e
pid=$(systemctl show -P MainPID trinas)
test "$(stat -c %U:%G /proc/$pid)" = trinas:trinas
inside() { nsenter -t "$pid" -m "$@"; }
agent() { inside setpriv --reuid trinas --regid trinas --clear-groups "$@"; }
fail() { echo "$*"; exit 1; }

mkdir -p /var/lib/vz/snippets /var/spool/cron/crontabs /srv/empty
places="/ /etc /etc/trinas /etc/pve /etc/systemd/system /etc/apt /usr/bin /usr/libexec/trinas /usr/share/perl5 /lib/systemd/system
	/boot /root /opt /srv /srv/empty /run /run/lock /dev/shm /run/systemd/system /var/lib /var/lib/dpkg/info /var/lib/vz/snippets /var/spool/cron/crontabs"
for place in $places; do
	test -d $place
	! inside touch $place/planted 2>/dev/null || fail "$place is not read-only"
	! agent touch $place/planted 2>/dev/null || fail "the agent can write in $place"
done
writable=$(agent find / -path /proc -prune -o -path /dev -prune -o ! -type l ! -type s -writable -print -prune 2>/dev/null | sort | xargs)
test "$writable" = "/run/trinas /srv/trinas /tmp /var/lib/trinas /var/lib/trinas-state /var/tmp" || fail "the agent can write $writable"
agent touch /tmp/planted /var/tmp/planted
test ! -e /tmp/planted && test ! -e /var/tmp/planted || fail "the agent's temporary directories are not private"

ask() {
	agent perl -MIO::Socket::UNIX -e '$s = IO::Socket::UNIX->new(Peer => shift) or die $!; print $s shift; $s->shutdown(1); print <$s>' "$@"
}
refused() { ask "$1" "$2" | grep -q '"error":.*\(has not given\|not among\|does not use\|too many levels\)' || fail "$1 accepts $2"; }
agent ln -s /var/lib/vz/snippets /srv/trinas/link-trinas
for place in $places /etc/trinas.d /srv/trinas/link-trinas /proc/1/root/srv; do
	refused /run/trinas-data.sock '{"do": "directory", "create": true, "path": "'$place'"}'
done
rm /srv/trinas/link-trinas
refused /run/trinas-data.sock '{"do": "listen", "path": "/etc/passwd"}'
refused /run/trinas-pve.sock '{"do": "write", "name": "nodes/n1/qemu-server/100.conf", "data": "eA=="}'
refused /run/trinas-pve.sock '{"do": "read", "name": "priv/authkey.key"}'
refused /run/trinas-pve.sock '{"do": "kill", "vmid": 100}'
echo "sandbox: $(echo $places | wc -w) places that root trusts cannot be written or requested; writable are $writable"
systemd-analyze security --no-pager trinas.service | tail -1
`

func (t *trial) sandbox(ctx context.Context) error {
	out, err := t.nodes[0].Run(ctx, "sh", "-c", probeSandbox)
	fmt.Print(string(out))
	return err
}

// runByHand has root run the agent while a volume is created, and then starts the service again.
const runByHand = `set -ex
systemctl stop trinas.socket trinas.service
trinas agent >/run/by-hand.log 2>&1 &
timeout 60 sh -c 'until trinas node ok-to-stop n1 >/dev/null 2>&1; do sleep 0.2; done'
trinas volume create by-hand
until test -n "$(find /srv/trinas/volumes -user root)"; do sleep 0.2; done
kill $!
wait $!
systemctl start trinas
` + ownsAllFiles + `
timeout 30 sh -c 'until trinas volume delete by-hand --yes; do sleep 0.2; done'
`

const ownsAllFiles = `test -z "$(find /srv/trinas /var/lib/trinas-state /run/trinas -name lost+found -prune -o ! -user trinas -print)"`

func (t *trial) rootAgent(ctx context.Context) error {
	soon, cancel := context.WithTimeout(ctx, 2*settleWithin)
	defer cancel()
	if _, err := t.nodes[1].Run(soon, "sh", "-c", runByHand); err != nil {
		return err
	}
	fmt.Println("root's agent: the service can open all that it has left")
	return errors.Join(t.settled(ctx), t.allGoOn(ctx))
}
