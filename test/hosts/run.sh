#!/bin/bash
# run.sh KERNEL ROOT PACKAGE: takes three emulated hosts from trinas prepare to a guest's write after a reboot.
# README.md has the details. KERNEL is from test/filesystems/zfs-build.sh, and ROOT from root.sh.
set -eu -o pipefail

# The namespaces take the network and the machines with them.
[ $$ = 1 ] || exec unshare --net --pid --mount-proc --kill-child "$0" "$@"
PATH=$PATH:/usr/sbin:/sbin
kernel=$1
work=$(mktemp -d "${TMPDIR:-/var/tmp}/trinas-hosts-XXXXXX")
trap 'echo "FAIL: the disks and the consoles are kept in $work"' EXIT
trap 'exit 1' HUP INT TERM
# shellcheck source=machines.sh
. test/hosts/machines.sh

ip link add hosts up type bridge
ip address add 192.0.2.254/24 dev hosts
truncate -s 26G "$work"/{1,2}-a.raw
truncate -s 48G "$work"/3-a.raw
truncate -s 8G "$work"/1-{b,c,d}.raw
for n in 1 2 3; do
    ip tuntap add "tap$n" mode tap
    ip link set "tap$n" up master hosts
    cp --sparse=always "$2" "$work/$n.raw"
    debugfs -w -R "write \"$3\" trinas.deb" "$work/$n.raw" >/dev/null 2>&1
    boot $n
done
on_all install_host

on 1 prepare_data /dev/nvme0n2
on 1 says 'Data: +/srv/trinas,' trinas init --name office --network 192.0.2.0/24
on 2 waits_unprepared "$(on 1 invitation n2)"
on 2 prepare_data pve/data
on 2 eventually says 'connected 2 of 2' trinas status
on 3 waits_unprepared "$(on 1 invitation n3)"
on 3 prepare_data rpool
on 3 eventually says 'connected 3 of 3' trinas status
on 1 says 'has pool hdd' trinas prepare /dev/nvme0n3 --pool hdd --yes
on 2 interrupted pve --pool hdd --size 4G
on 3 says 'has pool hdd' trinas prepare rpool --pool hdd --yes
on 1 create_volumes
on_all first_write

reboot_hosts 1 2 3
on_all write_again
on_all has_settings
on 2 lvm_refusals
on 2 thin_space
on 3 zfs_space

on 1 replace_disks
on 2 reinstall pve/data pve
on 3 reinstall rpool rpool
reboot_hosts 1 2 3
on_all write_again
on 1 trinas verify vms

trap 'rm -rf "$work"' EXIT
echo "PASS in $SECONDS s"
