#!/bin/sh
# run.sh KERNEL TRINAS [defaults]: tests in an emulated host that page cache does not push guests into swap.
# KERNEL is from test/kernel.sh, and TRINAS is a static build of the program. With "defaults", the command of
# trinas-memory.service is left out, and the test should fail. It needs neither root nor KVM.
set -eu

PATH=$PATH:/usr/sbin:/sbin
kernel=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

root=$work/root
mkdir -p "$root/bin"
cp "$(command -v busybox)" "$root/bin"
cp "$2" "$root/bin/trinas"
cp test/swap/init.sh "$root/init"
if [ "${3:-}" != defaults ]; then
    install -D /dev/null "$root/usr/bin/pvesh" # the settings are for Proxmox
    sed -n 's|^ExecStart=/usr||p' systemd/trinas-memory.service
fi >"$root/settings"

truncate -s 3G "$work/data" "$work/swap"
mkfs.ext4 -q -E lazy_itable_init=0 "$work/data"
# The clock counts instructions, so that a busy machine causes no timeouts in the agent.
timeout 1800 build/emulate -kernel "$kernel" -icount shift=0 -append "transparent_hugepage=madvise rootfstype=ramfs" \
    -root "$root" -modules virtio_pci,virtio_blk,crc32c_generic,ext4,veth,nfsv3,loop -- -cpu qemu64,+rdrand -m 640M -serial stdio \
    -drive "file=$work/data,format=raw,if=virtio,cache=unsafe" -drive "file=$work/swap,format=raw,if=virtio,cache=unsafe" \
    </dev/null | tee "$work/console"
grep -q '^swap-test: PASS' "$work/console"
