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
    --include=systemd-sysv,udev,dbus,kmod,iproute2,e2fsprogs,fdisk,lvm2,dmeventd,thin-provisioning-tools,qemu-utils,jq \
    --include=zfsutils-linux/bookworm-backports \
    bookworm "$root" "deb $mirror bookworm main" "deb $mirror bookworm-backports main contrib"
cp -a "$2/lib/modules" "$root/lib"
echo zfs >"$root/etc/modules-load.d/zfs.conf"
rm -f "$root/etc/hostname"

# run.sh sends its scripts to this port, in a network that only it can reach. The kernel's command line sets ADDRESS.
cat >"$root/etc/systemd/system/shell.socket" <<'END'
[Socket]
ExecStartPre=ip link set eth0 up
ExecStartPre=ip address add ${ADDRESS} dev eth0
ListenStream=2222
Accept=yes
[Unit]
Requires=sys-subsystem-net-devices-eth0.device
After=sys-subsystem-net-devices-eth0.device
[Install]
WantedBy=sockets.target
END
cat >"$root/etc/systemd/system/shell@.service" <<'END'
[Service]
ExecStart=-/bin/bash
StandardInput=socket
END
systemctl -q --root "$root" enable shell.socket
systemctl -q --root "$root" mask getty.target timers.target e2scrub_reap.service
mke2fs -q -t ext4 -E lazy_itable_init=0,lazy_journal_init=0 -d "$root" "$1" 2G
