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
mkdir -p "$work/initrd/bin" "$work/initrd/modules"

"$(dirname "$0")/../debian.sh" "$work/out" postgresql,mount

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
