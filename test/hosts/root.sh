#!/bin/sh
# root.sh IMAGE KERNEL: creates the system disk of the emulated hosts: Debian 12 with systemd, udev, LVM and ZFS.
# KERNEL is from test/filesystems/zfs-build.sh. It needs root and a Debian mirror.
set -eu

PATH=$PATH:/usr/sbin:/sbin
root=$(mktemp -d "$(realpath "$1").XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
trap 'exit 1' HUP INT TERM
chmod 755 "$root"

mirror=${DEBIAN_MIRROR:-http://deb.debian.org/debian}
mmdebstrap --quiet --variant=apt \
    --include=systemd-sysv,udev,dbus,kmod,iproute2,netbase,e2fsprogs,fdisk,lvm2,dmeventd,thin-provisioning-tools,qemu-utils,jq \
    --include=nfs-kernel-server,libjson-perl,btrfs-progs,zfsutils-linux/bookworm-backports \
    bookworm "$root" "deb $mirror bookworm main" "deb $mirror bookworm-backports main contrib"
cp -a "$2/lib/modules" "$root/lib"
echo zfs >"$root/etc/modules-load.d/zfs.conf"
systemctl -q --root "$root" disable nfs-server.service
test/hosts/image.sh "$1" "$root"
