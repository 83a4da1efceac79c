#!/bin/sh
# zfs-test.sh DIR TRINAS [FLAG...]: runs this directory's tests on real ZFS, in a machine that QEMU emulates.
# DIR is from zfs-build.sh, TRINAS is a static build of the program, and the flags are for the test binary.
# It needs neither root nor KVM, and the machine has no network.
set -eu

PATH=$PATH:/usr/sbin:/sbin
zfs=$1
trinas=$2
shift 2
here=$(dirname "$0")
work=$(mktemp -d "$zfs.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

root=$work/root
mkdir -p "$root/bin" "$root/lib" "$root/lib64"
ip=$(command -v ip)
ldd "$ip" | grep -o '/[^ ]*' | xargs cp -L -t "$root/lib"
cp "$zfs"/tools/lib* "$root/lib"
cp "$zfs"/tools/ld-* "$root/lib64"
cp "$zfs/tools/zfs" "$zfs/tools/zpool" "$ip" "$(command -v busybox)" "$root/bin"
cp "$trinas" "$root/bin/trinas"
cp "$here/zfs-init.sh" "$root/init"
CGO_ENABLED=0 "${GO:-go}" test -c -o "$root/bin/filesystems.test" "./$here"
printf '%s\n' "$@" >"$root/flags"

set --
for disk in 0 1; do
    truncate -s 1G "$work/disk$disk"
    echo , | sfdisk -q "$work/disk$disk" # zpool would wait for udev to announce a partition of its own
    set -- "$@" -drive "file=$work/disk$disk,format=raw,if=virtio,cache=unsafe"
done
timeout 1800 build/emulate -kernel "$zfs" -root "$root" -modules virtio_pci,virtio_blk,veth,bridge,zfs -- \
    -cpu Nehalem -m 3G -serial stdio "$@" </dev/null | tee "$work/console"
grep -q '^zfs-test: PASS' "$work/console"
