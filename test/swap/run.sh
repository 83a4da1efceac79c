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
mkdir -p "$root/bin" "$root/modules"
cp "$(command -v busybox)" "$root/bin"
cp "$2" "$root/bin/trinas"
cp test/swap/init.sh "$root/init"
if [ "${3:-}" != defaults ]; then
    install -D /dev/null "$root/usr/bin/pvesh" # the settings are for Proxmox
    sed -n 's|^ExecStart=/usr||p' systemd/trinas-memory.service
fi >"$root/settings"

# The modules, numbered in the order in which they are loaded.
n=10
for module in $(modprobe -d "$kernel" -S "$(ls "$kernel/lib/modules")" --show-depends -a virtio_pci virtio_blk ext4 veth nfsv3 loop |
    awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
    n=$((n + 1))
    cp "$module" "$root/modules/$n.ko"
done
(cd "$root" && find . | busybox cpio -o -H newc 2>/dev/null) >"$work/initrd"

truncate -s 3G "$work/data" "$work/swap"
mkfs.ext4 -q -E lazy_itable_init=0 "$work/data"
# The clock counts instructions, so that a busy machine causes no timeouts in the agent.
timeout 1800 qemu-system-x86_64 -accel tcg -icount shift=0 -cpu qemu64,+rdrand -m 640M -nodefaults -no-user-config \
    -display none -no-reboot -serial stdio -kernel "$kernel/vmlinuz" -initrd "$work/initrd" \
    -drive "file=$work/data,format=raw,if=virtio,cache=unsafe" -drive "file=$work/swap,format=raw,if=virtio,cache=unsafe" \
    -append "console=ttyS0 loglevel=1 panic=-1 mitigations=off init_on_alloc=0 cryptomgr.notests transparent_hugepage=madvise no_timer_check tsc=reliable rootfstype=ramfs" \
    </dev/null | tee "$work/console"
grep -q '^swap-test: PASS' "$work/console"
