#!/bin/sh
# speed.sh SYSTEM TRINAS: measures the cost of direct I/O in one emulated host. SYSTEM is from root.sh, and TRINAS is a
# static build of the program. The host's clock counts instructions, so the emulator's own slowness is not measured.
set -eu

PATH=$PATH:/usr/sbin:/sbin
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

cp --sparse=always "$1/root.raw" "$work/root.raw"
printf 'write "%s" %s\n' "$2" trinas test/containers/measure.sh measure.sh | debugfs -w -f - "$work/root.raw" >/dev/null 2>&1
timeout 3600 qemu-system-x86_64 -accel tcg -icount shift=0,sleep=off -cpu max -m 4G -nodefaults -no-user-config -display none \
    -no-reboot -serial stdio -kernel "$1/vmlinuz" -drive "id=root,file=$work/root.raw,format=raw,if=none,cache=unsafe" \
    -device nvme,serial=root,drive=root -append "root=/dev/nvme0n1 rootwait ro init=/measure.sh console=ttyS0 loglevel=1 panic=-1 \
        mitigations=off init_on_alloc=0 cryptomgr.notests no_timer_check tsc=reliable nvme_core.io_timeout=999999 ${MODES:+MODES=$MODES}" \
    </dev/null | tee "$work/console"
grep -q median "$work/console"
