#!/bin/sh
# zfs-build.sh DIR [RELEASE]: creates DIR with what the emulated machines of make zfs-test and make power-cuts boot:
#
#   DIR/vmlinuz, DIR/lib/modules   Debian's kernel for virtual machines, with OpenZFS's modules
#   DIR/tools                      zfs, zpool and the libraries that they need
#
# The kernel is from this machine's Debian release. ZFS is from the backports of RELEASE, by default the same.
#
# ZFS is in Debian's contrib component, which most machines do not use. So apt runs with package lists
# of its own, and the packages are unpacked, not installed. Compiling takes about 17 minutes on one core.
set -eu

PATH=$PATH:/usr/sbin:/sbin # depmod
if [ "$(dpkg --print-architecture)" != amd64 ]; then
    echo "the ZFS test machine can be built on amd64 only: run make zfs-test there" >&2
    exit 1
fi
mkdir -p "$(dirname "$1")"
dir=$(realpath "$1")
work=$(mktemp -d "$dir.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

mirror=${DEBIAN_MIRROR:-http://deb.debian.org/debian}
release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
mkdir -p "$work/lists/partial" "$work/cache" "$work/debs" "$work/machine/tools"
zfs_release=${2:-$release}
: >"$work/status"

# private PROGRAM ARGUMENT...: runs a program of apt with the package lists in $work.
private() {
    program=$1
    shift
    "$program" -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- \
        -o Dir::State::Lists="$work/lists" -o Dir::State::status="$work/status" -o Dir::Cache="$work/cache" \
        -o APT::Sandbox::User="$(id -un)" "$@"
}

# use_suites SUITE...: replaces the package lists.
use_suites() {
    for suite; do
        echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main contrib"
    done >"$work/sources.list"
    private apt-get -qq update
}

# dependencies PACKAGE PATTERN: the packages that PACKAGE depends on and whose names match.
dependencies() {
    private apt-cache depends "$1" | sed -n "s/.*Depends: \($2.*\)/\1/p"
}

# unpack DIR PACKAGE...
unpack() {
    into=$1
    shift
    (cd "$work/debs" && private apt-get -qq download "$@")
    for deb in "$work"/debs/*.deb; do
        dpkg -x "$deb" "$into"
        rm "$deb"
    done
}

use_suites "$release"
image=$(dependencies linux-image-cloud-amd64 'linux-image-[0-9]')
version=${image#linux-image-}
# shellcheck disable=SC2046 # one word per package
unpack "$work/root" "$image" "linux-headers-$version" \
    $(dependencies "linux-headers-$version" 'linux-\(headers\|kbuild\)')

# The tools get all libraries from their own release, because this machine's may be too old.
use_suites "$zfs_release" "$zfs_release-backports"
# shellcheck disable=SC2046 # one word per package
libraries=$(private apt-get -s -t "$zfs_release-backports" --no-install-recommends install \
    $(dependencies "zfsutils-linux/$zfs_release-backports" lib) | sed -n 's/^Inst \([^ ]*\) (\([^ ]*\) .*/\1=\2/p')
# shellcheck disable=SC2086 # one word per package
unpack "$work/zfs" "zfs-dkms/$zfs_release-backports" "zfsutils-linux/$zfs_release-backports" $libraries

machine=$work/machine
search=$work/zfs/lib/x86_64-linux-gnu:$work/zfs/usr/lib/x86_64-linux-gnu
loader=$(find "$work/zfs" -type f -name 'ld-linux-*')
for name in zfs zpool; do
    program=$(find "$work/zfs" -type f -path "*bin/$name")
    cp "$program" "$machine/tools"
    "$loader" --library-path "$search" --list "$program" | sed -n 's/.* => \(.*\) (.*/\1/p' | xargs -d '\n' cp -L -t "$machine/tools"
done
find "$work/zfs" -name libgcc_s.so.1 -exec cp {} "$machine/tools" \; # glibc loads it to cancel a thread

# Debian's headers name each other by absolute paths.
headers=$work/root/usr/src/linux-headers-$version
sed -i "s|/usr/src/|$work/root/usr/src/|" "$headers/Makefile"
common=$(echo "$work"/root/usr/src/linux-headers-*-common)
echo "compiling OpenZFS for Linux $version"
if ! (
    export KCFLAGS=-g0 # debug information takes time, and is not used
    cd "$work"/zfs/usr/src/zfs-* &&
        ./configure --disable-dependency-tracking --with-config=kernel --with-linux="$common" --with-linux-obj="$headers" &&
        make -C module -j "${JOBS:-1}"
) >"$dir.log" 2>&1; then
    echo "OpenZFS does not compile: see $dir.log" >&2
    exit 1
fi

modules=$(find "$work/root" -type d -path "*/lib/modules/$version")
mkdir -p "$machine/lib/modules" "$modules/extra"
cp "$work"/zfs/usr/src/zfs-*/module/*.ko "$modules/extra"
strip --strip-debug "$modules"/extra/*.ko
mv "$modules" "$machine/lib/modules"
find "$machine/lib/modules" -name '*.ko.xz' -exec xz -d {} +
depmod -b "$machine" "$version"
mv "$work/root/boot/vmlinuz-$version" "$machine/vmlinuz"
mv "$machine" "$dir"
