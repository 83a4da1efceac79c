#!/bin/sh
# root.sh IMAGE KERNEL TRINAS: creates the root file system of the emulated host, from this machine's programs.
# KERNEL is from test/filesystems/zfs-build.sh, and TRINAS is the program under test.
set -eu

PATH=$PATH:/usr/sbin:/sbin
root=$1.d
trap 'rm -rf "$root"' EXIT
for dir in bin dev etc/lvm lib lib64 proc run sys tmp var/tmp; do
    mkdir -p "$root/$dir"
done
ln -s /run "$root/var/run"
cp "$3" "$root/bin/trinas"
for name in busybox ip lvm mkfs.btrfs mkfs.ext4 mkfs.xfs sfdisk; do
    cp "$(command -v "$name")" "$root/bin"
done
for name in sh mount; do
    ln -s busybox "$root/bin/$name"
done
ldd "$root"/bin/* 2>/dev/null | sed -n 's/.* => \(.*\) (.*/\1/p' | sort -u | xargs cp -L -t "$root/lib"
# ZFS's libraries may be newer than this machine's, and then serve all programs.
cp "$2"/tools/lib* "$root/lib"
cp "$2"/tools/ld-* "$root/lib64"
cp "$2/tools/zfs" "$2/tools/zpool" "$root/bin"
cp /etc/mke2fs.conf "$root/etc"
# The host has neither udev nor LVM's other helpers.
cat >"$root/etc/lvm/lvm.conf" <<END
activation { udev_sync = 0 udev_rules = 0 monitoring = 0 }
global { thin_check_executable = "" }
END
mkfs.ext4 -q -b 4096 -O ^has_journal -E lazy_itable_init=0 -d "$root" "$1" 1G
