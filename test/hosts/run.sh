#!/bin/bash
# run.sh KERNEL ROOT PACKAGE: takes three emulated hosts from trinas prepare to a guest's write, and to the package's removal.
# README.md has the details. KERNEL is from test/filesystems/zfs-build.sh, and ROOT from root.sh.
set -eu -o pipefail

# The namespaces take the network and the machines with them.
[ $$ = 1 ] || exec unshare --net --pid --mount-proc --kill-child "$0" "$@"
PATH=$PATH:/usr/sbin:/sbin
kernel=$1 checks=(test/hosts/{checks,sources,footprint}.sh)
work=$(mktemp -d "${TMPDIR:-/var/tmp}/trinas-hosts-XXXXXX")
trap 'echo "FAIL: the disks and the consoles are kept in $work"' EXIT
trap 'exit 1' HUP INT TERM
# shellcheck source=machines.sh
. test/hosts/machines.sh

ip link add hosts up type bridge
ip address add 192.0.2.254/24 dev hosts
truncate -s 26G "$work"/{1,2}-a.raw
truncate -s 48G "$work"/3-a.raw
truncate -s 8G "$work"/1-{b,c,d,e}.raw
truncate -s 100G "$work"/3-b.raw
for n in 1 2 3; do
    ip tuntap add "tap$n" mode tap
    ip link set "tap$n" up master hosts
    cp --sparse=always "$2" "$work/$n.raw"
    debugfs -w -R "write \"$3\" trinas.deb" "$work/$n.raw" >/dev/null 2>&1
    boot $n
done
on_all install_host

for step in guest_disk used_disk unpartitioned_space san_disk former_zfs_disk; do on 3 $step; done &
on 1 prepare_data /dev/nvme0n2
on 1 create_cluster
on 2 waits_unprepared "$(on 1 invitation n2)"
on 2 prepare_data pve/data
on 2 eventually says 'connected 2 of 2' trinas status
wait $!
on 3 waits_unprepared "$(on 1 invitation n3)"
on 3 prepare_data rpool
on 3 eventually says 'connected 3 of 3' trinas status
on 1 says 'has pool hdd' trinas prepare /dev/nvme0n3 --pool hdd --yes
on 2 interrupted pve --pool hdd --size 4G
on 3 says 'has pool hdd' trinas prepare rpool --pool hdd --yes
on 1 create_volumes
on_all first_write

# n1's data disk is missing at the next boot, and appears later.
mv "$work/1-a.raw" "$work/1.virtio"
truncate -s 1G "$work/1-a.raw"
on 1 sh -c 'echo blacklist virtio_blk >/etc/modprobe.d/late.conf'
on 3 enable_nfs_server
reboot_hosts 1 2 3
on 1 boots_without_disk
on_all write_again
on 2 both_serve_nfs
on 3 give_way_to_nfs_server
on 2 unmount_volume
on 3 unmount_volume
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

on 1 sh -ec 'trinas volume delete vms --yes --force; trinas volume delete bulk --yes --force' # qemu-io deactivates no image
on 3 sh -ec 'systemctl -q --no-reload disable nfs-server; rm /etc/pve/nodes/n3/qemu-server/100.conf'
on_all uninstall
reboot_hosts 1 2 3
on_all is_as_before

trap 'rm -rf "$work"' EXIT
echo "PASS in $SECONDS s"
