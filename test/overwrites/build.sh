#!/bin/sh
# build.sh KERNEL DIR: creates DIR with the guest's disk (root.raw), a disk with Debian packages
# (packages.raw) and an initrd. KERNEL is from test/kernel.sh. It needs root and a Debian mirror.
set -eu

PATH=$PATH:/usr/sbin:/sbin
kernel=$1
dir=$2
work=$(mktemp -d "$(realpath "$dir").XXXXXX")
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 1' HUP INT TERM
chmod 755 "$work"
mkdir -p "$work/out" "$work/packages" "$work/initrd/bin" "$work/initrd/modules"

mmdebstrap --quiet --variant=apt --include=postgresql,mount --skip=essential/unlink \
    --customize-hook="sync-out /var/cache/apt/archives $work/packages" bookworm "$work/tree"
# Without lazy initialisation, which would add the kernel's own writes to the workloads.
mke2fs -q -t ext4 -E lazy_itable_init=0,lazy_journal_init=0 -d "$work/tree" "$work/out/root.raw" 4G
mke2fs -q -t ext4 -d "$work/packages" "$work/out/packages.raw" 512M

cp "$(command -v busybox)" "$work/initrd/bin"
cp "$(dirname "$0")/init.sh" "$work/initrd/init"
cp "$(dirname "$0")/workloads.sh" "$work/initrd"
# The modules, numbered in the order in which they are loaded.
n=10
for module in $(modprobe -d "$kernel" -S "$(ls "$kernel/lib/modules")" --show-depends -a virtio_pci virtio_blk virtio_scsi sd_mod ext4 |
    awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
    n=$((n + 1))
    cp "$module" "$work/initrd/modules/$n.ko"
done
(cd "$work/initrd" && find . | busybox cpio -o -H newc 2>/dev/null) >"$work/out/initrd"
cp "$kernel/vmlinuz" "$work/out"
mv "$work/out" "$dir"
