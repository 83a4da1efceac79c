#!/bin/sh
# build.sh DIR: creates DIR with the guests' system disk (root.raw), and with their data disks as they
# are at the first boot (wal.raw, tables.raw, files.raw). It needs root and a Debian
# mirror.
set -eu

PATH=$PATH:/usr/sbin:/sbin
dir=$1
work=$(mktemp -d "$(realpath "$dir").XXXXXX")
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 1' HUP INT TERM
mkdir -p "$work/root" "$work/wal" "$work/tables" "$work/files/copies"

"$(dirname "$0")/../debian.sh" "$work/out" postgresql,mount,e2fsprogs
# The namespaces take the mounts and the server with them.
unshare --mount --net --ipc --pid --kill-child "$(dirname "$0")/database.sh" "$work/out/root.raw" "$work/root" "$work/tables" "$work/wal"
for disk in wal tables files; do
    mke2fs -q -t ext4 -e remount-ro -d "$work/$disk" "$work/out/$disk.raw" 1G
done
mv "$work/out" "$dir"
