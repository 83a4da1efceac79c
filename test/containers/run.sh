#!/bin/bash
# run.sh SYSTEM OLDER NEWER: takes an LXC container on three emulated hosts through the steps of README.md.
# SYSTEM is from root.sh. OLDER and NEWER are packages.
set -eu -o pipefail

# The namespaces take the network and the machines with them.
[ $$ = 1 ] || exec unshare --net --pid --mount-proc --kill-child "$0" "$@"
PATH=$PATH:/usr/sbin:/sbin
kernel=$1 checks=(test/containers/checks.sh)
work=$(mktemp -d "${TMPDIR:-/var/tmp}/trinas-containers-XXXXXX")
trap 'echo "FAIL: the disks and the consoles are kept in $work"' EXIT
trap 'exit 1' HUP INT TERM
# shellcheck source=../hosts/machines.sh
. test/hosts/machines.sh

ip link add hosts up type bridge
ip address add 192.0.2.254/24 dev hosts
tar -cf "$work/plugin.tar" plugin
for n in 1 2 3; do
    ip tuntap add "tap$n" mode tap
    ip link set "tap$n" up master hosts
    cp --sparse=always "$1/root.raw" "$work/$n.raw"
    truncate -s 6G "$work/$n.virtio" # this kernel would name two NVMe namespaces in a random order
    printf 'write "%s" %s\n' "$2" older.deb "$3" newer.deb "$work/plugin.tar" plugin.tar | debugfs -w -f - "$work/$n.raw" >/dev/null 2>&1
    boot $n
done

form_cluster() {
    on_all install_host
    on 1 says . trinas init --name office --network 192.0.2.0/24 --data-dir /srv/trinas
    for n in 2 3; do
        on $n says . trinas join 192.0.2.1:7370 --token "$(on 1 token)" --data-dir /srv/trinas
    done
    on 1 eventually trinas volume create vms
    on_all mount_volume
}

# isolate N on|off: cuts the traffic between a host and the others, but not that of this script.
isolate() {
    local other
    for other in 1 2 3; do
        [ "$other" = "$1" ] || on "$1" ip route "$([ "$2" = on ] && echo add || echo delete)" blackhole "192.0.2.$other"
    done
}

upgrade() {
    on_all place_container n1
    on 1 create_container
    on 1 start_container
    on 1 upgrade_host
    on 1 continues
    on 1 is_cached_once
    on 1 leaves_other_loops
}

full_volume() {
    on 1 reach_quota
    on 1 waits
    on 1 host_works
    on 1 systemctl kill -s KILL trinas
    on 1 waits
    on 1 says . trinas volume set vms --quota none
    on 1 continues

    on 1 hold_space
    on_all fill_disk
    on 1 waits
    on 1 host_works
    on 1 release_space
    on 1 continues
    on_all rm /srv/trinas/filler
}

failover() {
    isolate 1 on
    on_all place_container n2
    on 2 sleep 12
    on 2 start_container "$(on 1 synced)"
    on 2 reach_quota
    on 2 waits
    isolate 1 off
    on 1 is_fenced
}

# The container on n2 still waits. Its host's system disk has the final ledger.
shutdown() {
    local pid
    pid=$(<"$work/2.pid")
    on 2 systemd-run -q --on-active=1 --timer-property=AccuracySec=1ms systemctl poweroff
    timeout $((90 * slowdown)) tail --pid "$pid" -f /dev/null
    on 1 place_container n1
    on 1 says . trinas volume set vms --quota none
    on 1 check_disk
    on 1 start_container "$(debugfs -R 'cat /ledger/synced' "$work/2.raw" 2>/dev/null | tail -n 1)"
    on 1 stop_and_check
}

form_cluster
upgrade
full_volume
failover
shutdown

trap 'rm -rf "$work"' EXIT
echo "PASS in $SECONDS s"
