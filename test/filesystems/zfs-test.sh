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
mkdir -p "$root/bin" "$root/lib" "$root/lib64" "$root/modules"
ip=$(command -v ip)
ldd "$ip" | grep -o '/[^ ]*' | xargs cp -L -t "$root/lib"
cp "$zfs"/tools/lib* "$root/lib"
cp "$zfs"/tools/ld-* "$root/lib64"
cp "$zfs/tools/zfs" "$zfs/tools/zpool" "$ip" "$(command -v busybox)" "$root/bin"
cp "$trinas" "$root/bin/trinas"
cp "$here/zfs-init.sh" "$root/init"
CGO_ENABLED=0 "${GO:-go}" test -c -o "$root/bin/filesystems.test" "./$here"
printf '%s\n' "$@" >"$root/flags"

# The modules, numbered in the order in which they are loaded.
n=10
for module in $(modprobe -d "$zfs" -S "$(ls "$zfs/lib/modules")" --show-depends -a virtio_pci virtio_blk veth bridge zfs |
    awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
    n=$((n + 1))
    cp "$module" "$root/modules/$n.ko"
done
(cd "$root" && find . | busybox cpio -o -H newc 2>/dev/null) >"$work/initrd"

set --
for disk in 0 1; do
    truncate -s 1G "$work/disk$disk"
    echo , | sfdisk -q "$work/disk$disk" # zpool would wait for udev to announce a partition of its own
    set -- "$@" -drive "file=$work/disk$disk,format=raw,if=virtio,cache=unsafe"
done
# A kernel that is not told the clock's rate measures it against an emulated timer, which can fail on a busy host.
khz=$(awk '$1 == "bogomips" { print int($3 * 500); exit }' /proc/cpuinfo)
timeout 1800 qemu-system-x86_64 -accel tcg -cpu Nehalem -m 3G -nodefaults -no-user-config -display none -no-reboot \
    -serial stdio -kernel "$zfs/vmlinuz" -initrd "$work/initrd" \
    -append "console=ttyS0 loglevel=1 panic=-1 mitigations=off tsc_early_khz=$khz" "$@" </dev/null | tee "$work/console"
grep -q '^zfs-test: PASS' "$work/console"
