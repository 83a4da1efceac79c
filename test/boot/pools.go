package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/test/lab"
)

const (
	poolDir    = "/srv/trinas-hdd"
	poolVolume = "bulk"
)

// poolShell comes before each script of this part. A disk is a file system on a loop device. It is in
// /etc/fstab with noauto, so a reboot leaves it unmounted.
const poolShell = `set -ex
dir=` + poolDir + `
new_disk() {
	test -e /dev/loop-control || { mknod /dev/loop-control c 10 237; for i in $(seq 0 63); do mknod /dev/loop$i b 7 $i; done; }
	rm -f /var/hdd.ext4
	truncate -s 2G /var/hdd.ext4
	mke2fs -q -t ext4 /var/hdd.ext4
	mount -o loop /var/hdd.ext4 $dir
}
list_disk() { echo "/var/hdd.ext4 $dir ext4 loop,noauto" >>/etc/fstab; systemctl daemon-reload; }
unlist_disk() { sed -i '\|^/var/hdd.ext4 |d' /etc/fstab; systemctl daemon-reload; }
says() { want=$1; shift; out=$("$@" 2>&1) || true; echo "$out" | grep -q -- "$want" || { echo "$out"; exit 1; }; }
untouched() { test -z "$(ls -A $dir)" && test "$(stat -c '%U %z' $dir)" = "$(cat /var/hdd.before)"; }
`

// addPool adds the pool after two refusals. With $1, the agent starts after the mount, which is then read-only
// in its sandbox.
const addPool = `mkdir $dir
stat -c '%U %z' $dir >/var/hdd.before
says 'on the root file system' trinas pool add hdd $dir
list_disk
says 'its disk is not mounted' trinas pool add hdd $dir --on-root
untouched
new_disk
test -z "$1" || systemctl restart trinas
trinas pool add hdd $dir
says 'same file system as pool hdd' trinas pool add other $dir/other
says 'same file system as the data directory' trinas pool add other /srv/trinas/other
test ! -e $dir/other && test ! -e /srv/trinas/other
`

// showPool succeeds if the commands know the pool, and the volume's data is in it.
const showPool = `test "$(trinas pool list | grep -c "^hdd .* available .*$dir  *bulk$")" = 3
says hdd trinas df
says hdd trinas status
says 'this node has pool hdd' trinas node prepare-downgrade 0.4.0
test "$(ls $dir/pool-hdd-*/volumes | wc -l) $(ls /srv/trinas/volumes | wc -l)" = '1 1'
trinas pool list
`

// withoutPoolDisk succeeds if a node that lacks the pool's disk says so once, can be upgraded, and leaves the
// mount point alone, with and without a mount unit.
const withoutPoolDisk = `says 'pool hdd on n3 is unavailable.*not mounted' trinas health
trinas may-restart
says 'its disk is not mounted' trinas pool rebuild hdd
unlist_disk
says 'on the root file system' trinas pool rebuild hdd
timeout 30 sh -c 'until trinas pool list | grep -q "is missing"; do sleep 0.2; done'
untouched
test "$(journalctl -q -b -o cat TRINAS_EVENT=pool-failed | wc -l) $(journalctl -q -b -o cat TRINAS_EVENT=owner-changed | grep -c hdd)" = '1 0'
`

const replacePoolDisk = `list_disk
new_disk
trinas pool rebuild hdd
says 'All replicas are the same' trinas verify bulk
`

// movePool moves the pool to a larger disk, and back to its directory.
const movePool = `mkdir $dir-2
truncate -s 3G /var/hdd2.ext4
mke2fs -q -t ext4 /var/hdd2.ext4
mount -o loop /var/hdd2.ext4 $dir-2
trinas pool move hdd $dir-2
says "^hdd  *n1  *available .* $dir-2  *bulk$" trinas pool list
test "$(ls -A $dir)" = lost+found
trinas pool move hdd $dir
umount $dir-2
rm -r $dir-2 /var/hdd2.ext4
`

// loseSystemDisk leaves only the data disk and the pool, and installs the package again. Another user has taken
// the ID of their owner.
const loseSystemDisk = `owner=$(id -u trinas):$(id -g trinas)
apt-get purge -y -q trinas >/dev/null
chown -R $owner /srv/trinas $dir
userdel trinas
rm -rf /var/lib/trinas /var/lib/trinas-state /run/trinas
groupadd --system --gid ${owner#*:} other
useradd --system --uid ${owner%:*} --gid other other
apt-get install -y -q trinas >/dev/null
test "$(id -u trinas)" != ${owner%:*}
`

// resumeNode succeeds if all ways into a cluster name trinas node resume, and that brings the node back.
const resumeNode = `says 'trinas node resume' trinas health
says 'trinas node resume /srv/trinas' trinas init
says 'trinas node resume /srv/trinas' trinas init --data-dir /srv/trinas
says 'trinas node resume' sh -c "$1"
timeout 30 sh -c 'until trinas status | grep -q "trinas node resume /srv/trinas"; do sleep 0.2; done'
says 'This host is node n3 .* /srv/trinas' trinas node resume
says '^hdd  *n3  *available .* bulk$' trinas pool list
test -z "$(find /srv/trinas $dir -user other ! -name lost+found)"
userdel other
`

const removePool = `trinas pool remove hdd
test "$(ls -A $dir)" = lost+found
umount $dir
unlist_disk
rm -r $dir /var/hdd.*
`

func runPoolScript(ctx context.Context, m *lab.Machine, script string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*settleWithin)
	defer cancel()
	out, err := m.Run(ctx, "sh", append([]string{"-c", poolShell + script, "sh"}, args...)...)
	fmt.Print(string(out))
	return err
}

// pools takes a pool from its first command to its removal, with writers in it and in the default pool.
func (t *trial) pools(ctx context.Context) error {
	first := t.nodes[0]
	for i, restart := range []string{"restart", "", ""} {
		if err := errors.Join(runPoolScript(ctx, t.nodes[i], addPool, restart), t.settled(ctx)); err != nil {
			return err
		}
	}
	if _, err := first.Run(ctx, "trinas", "volume", "create", poolVolume, "--pool", "hdd"); err != nil {
		return err
	}
	staying := len(t.writers)
	for _, m := range t.nodes {
		t.writers = append(t.writers, startWriter(ctx, m, poolVolume))
	}
	if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{
		func(ctx context.Context) error { return runPoolScript(ctx, first, showPool) },
		t.reinstall, t.hangPool, t.losePool,
		func(ctx context.Context) error { return runPoolScript(ctx, first, movePool) },
		func(ctx context.Context) error {
			return runPoolScript(ctx, first, "trinas volume set bulk --pool default")
		},
	} {
		if err := step(ctx); err != nil {
			return err
		}
		if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
			return err
		}
	}
	writers := slices.Clone(t.writers[staying:])
	t.writers = t.writers[:staying]
	if err := t.endWriters(ctx, "pools", writers); err != nil {
		return err
	}
	for _, m := range t.nodes {
		if err := runPoolScript(ctx, m, removePool); err != nil {
			return err
		}
	}
	_, err := first.Run(ctx, "trinas", "volume", "delete", poolVolume, "--yes")
	return err
}

// reinstall takes a node's system disk away, and resumes the node from its other disks.
func (t *trial) reinstall(ctx context.Context) error {
	m, other := t.nodes[2], t.nodes[0]
	if err := runPoolScript(ctx, m, loseSystemDisk); err != nil {
		return err
	}
	join, err := other.Run(ctx, "sh", "-c", "trinas health | grep -q 'trinas node resume' && trinas token | grep '^trinas join'")
	if err != nil {
		return err
	}
	began := time.Now()
	if err := errors.Join(runPoolScript(ctx, m, resumeNode, string(join)), t.settled(ctx)); err != nil {
		return err
	}
	report("reinstalled under another user ID: resumed and UpToDate after", time.Since(began), 0)
	return nil
}

// hangPool freezes the pool's disk under its volume's primary. The agent outlives its watchdog's time, and
// keeps its data disk. Its restart then ends as far as it can, and is completed by the thaw.
func (t *trial) hangPool(ctx context.Context) error {
	m := t.nodes[1]
	if err := runPoolScript(ctx, m, `trinas volume list | grep -q '^bulk  *n2 ' || trinas volume primary bulk n2`); err != nil {
		return err
	}
	pid, err := m.Run(ctx, "systemctl", "show", "-P", "MainPID", "trinas")
	diskless, err2 := countEvents(ctx, m, "node-diskless")
	slow, err3 := countEvents(ctx, m, "disk-slow")
	if err := errors.Join(err, err2, err3); err != nil {
		return err
	}
	t.forgetGaps()
	began := time.Now()
	thaw, err := m.Freeze(ctx, poolDir)
	if err != nil {
		return err
	}
	defer thaw()
	if err := logged(ctx, m, "disk-slow", slow+1); err != nil {
		return err
	}
	report("a pool's disk hangs: its guests leave it after", time.Since(began), 10*time.Second)
	time.Sleep(watchdogAfter + time.Second) // nothing may happen meanwhile
	if err := errors.Join(t.allGoOn(ctx), logged(ctx, m, "node-diskless", diskless)); err != nil {
		return err
	}
	if err := t.reportGaps("meanwhile", nil, 15*time.Second); err != nil {
		return err
	}
	const restart = `says 'the disk of pool hdd on n2 does not answer' trinas health
says '^default  *n2  *available .* vms$' trinas pool list
test "$(systemctl show -P MainPID trinas)" -eq "$1"
systemctl restart --no-block trinas
until journalctl -q -b -u trinas -o cat | grep -q 'the disk of pool hdd hangs'; do sleep 0.2; done
`
	began = time.Now()
	if err := runPoolScript(ctx, m, restart, strings.TrimSpace(string(pid))); err != nil {
		return err
	}
	report("the agent's stop gives that disk up after", time.Since(began), 12*time.Second)
	return nil
}

// losePool reboots a node without its pool's disk, and then gives it a new one.
func (t *trial) losePool(ctx context.Context) error {
	m := t.nodes[2]
	if err := t.machines.Reboot(ctx, []*lab.Machine{m}); err != nil {
		return err
	}
	if err := errors.Join(t.allGoOn(ctx), runPoolScript(ctx, m, withoutPoolDisk)); err != nil {
		return err
	}
	fmt.Println("rebooted without a pool's disk: its writers continue, and the mount point is untouched")
	began := time.Now()
	if err := runPoolScript(ctx, m, replacePoolDisk); err != nil {
		return err
	}
	report("a new disk for the pool: rebuilt and verified after", time.Since(began), 0)
	return nil
}
