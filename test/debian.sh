#!/bin/sh
# debian.sh DIR PACKAGES: creates DIR with a disk that holds Debian 12 (root.raw). PACKAGES are
# installed too, and are separated by commas. It needs root and a Debian mirror.
set -eu

PATH=$PATH:/usr/sbin:/sbin
dir=$1
packages=$2
work=$(mktemp -d "$(realpath "$dir").XXXXXX")
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 1' HUP INT TERM
chmod 755 "$work"
mkdir -p "$work/out"

mmdebstrap --quiet --variant=apt --include="$packages" bookworm "$work/tree"
# Without lazy initialisation, which would add the kernel's own writes to the workloads.
mke2fs -q -t ext4 -E lazy_itable_init=0,lazy_journal_init=0 -d "$work/tree" "$work/out/root.raw" 4G
mv "$work/out" "$dir"
