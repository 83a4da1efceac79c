#!/bin/sh
# reproduce.sh ARCH: builds the package in build/deb again in another directory, and compares the bytes.
# Code that depends on the directory is compiled again, because the path is then part of its key in Go's
# build cache.
set -eu
cd "$(dirname "$0")/.."
version=$(packaging/version.sh)
deb=build/deb/trinas_${version}_$1.deb
again=$(mktemp -d -p /var/tmp)
trap 'rm -rf "$again"' EXIT
trap 'exit 1' HUP INT TERM
tar -c --exclude=./build --exclude=./.git --exclude=./test/e2e/out . | tar -x -C "$again"
"$again/packaging/deb.sh" "$1" "$version"
cmp "$deb" "$again/$deb"
echo "twice the same: $deb"
