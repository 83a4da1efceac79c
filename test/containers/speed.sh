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
timeout 3600 build/emulate -kernel "$1" -icount shift=0,sleep=off \
    -append "root=/dev/nvme0n1 rootwait ro init=/measure.sh nvme_core.io_timeout=999999 ${MODES:+MODES=$MODES}" -- \
    -cpu max -m 4G -serial stdio -drive "id=root,file=$work/root.raw,format=raw,if=none,cache=unsafe" \
    -device nvme,serial=root,drive=root </dev/null | tee "$work/console"
grep -q median "$work/console"
