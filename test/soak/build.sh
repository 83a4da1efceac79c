#!/bin/sh
# build.sh DIR: creates DIR with the guests' system disk (root.raw), and with their data disks as they
# are at the first boot (database.raw, files.raw). It needs root and a Debian mirror.
set -eu

PATH=$PATH:/usr/sbin:/sbin
dir=$1
work=$(mktemp -d "$(realpath "$dir").XXXXXX")
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 1' HUP INT TERM
mkdir -p "$work/root" "$work/database" "$work/files/copies"

"$(dirname "$0")/../debian.sh" "$work/out" postgresql,mount,e2fsprogs
rm "$work/out/packages.raw"
# The namespaces take the mounts and the server with them.
unshare --mount --net --ipc --pid --kill-child "$(dirname "$0")/database.sh" "$work/out/root.raw" "$work/root" "$work/database"
for role in database files; do
    mke2fs -q -t ext4 -e remount-ro -d "$work/$role" "$work/out/$role.raw" 1G
done
mv "$work/out" "$dir"
