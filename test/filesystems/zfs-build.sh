#!/bin/sh
# zfs-build.sh DIR: creates DIR with what the emulated machine of make zfs-test boots:
#
#   DIR/vmlinuz, DIR/lib/modules   Debian's kernel for virtual machines, with OpenZFS's modules
#   DIR/tools                      zfs, zpool and the libraries that they need
#
# ZFS is in Debian's contrib component, which most machines do not use. So apt runs with package lists
# of its own, and the packages are unpacked, not installed. Compiling takes about 10 minutes on one core.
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
for suite in "$release" "$release-backports"; do
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main contrib"
done >"$work/sources.list"

# private PROGRAM ARGUMENT...: runs a program of apt with the package lists in $work.
private() {
    program=$1
    shift
    "$program" -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- \
        -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work/cache" \
        -o APT::Sandbox::User="$(id -un)" "$@"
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

private apt-get -qq update
image=$(dependencies linux-image-cloud-amd64 'linux-image-[0-9]')
version=${image#linux-image-}
# shellcheck disable=SC2046 # one word per package
unpack "$work/root" "$image" "linux-headers-$version" \
    $(dependencies "linux-headers-$version" 'linux-\(headers\|kbuild\)')
libraries=$(dependencies "zfsutils-linux/$release-backports" 'lib\(nvpair\|uutil\|zfs\|zpool\)')
# shellcheck disable=SC2046,SC2086 # one word per package
unpack "$work/zfs" $(printf "%s/$release-backports\n" zfs-dkms zfsutils-linux $libraries)

# Debian's headers name each other by absolute paths.
headers=$work/root/usr/src/linux-headers-$version
sed -i "s|/usr/src/|$work/root/usr/src/|" "$headers/Makefile"
common=$(echo "$work"/root/usr/src/linux-headers-*-common)
echo "compiling OpenZFS for Linux $version"
if ! (
    cd "$work"/zfs/usr/src/zfs-* &&
        ./configure --disable-dependency-tracking --with-config=kernel --with-linux="$common" --with-linux-obj="$headers" &&
        make -C module -j "${JOBS:-1}"
) >"$dir.log" 2>&1; then
    echo "OpenZFS does not compile: see $dir.log" >&2
    exit 1
fi

machine=$work/machine
modules=$(find "$work/root" -type d -path "*/lib/modules/$version")
mkdir -p "$machine/lib/modules" "$modules/extra"
cp "$work"/zfs/usr/src/zfs-*/module/*.ko "$modules/extra"
strip --strip-debug "$modules"/extra/*.ko
mv "$modules" "$machine/lib/modules"
find "$machine/lib/modules" -name '*.ko.xz' -exec xz -d {} +
depmod -b "$machine" "$version"
mv "$work/root/boot/vmlinuz-$version" "$machine/vmlinuz"

search=$work/zfs/lib/x86_64-linux-gnu:$work/zfs/usr/lib/x86_64-linux-gnu
for name in zfs zpool; do
    program=$(find "$work/zfs" -type f -path "*bin/$name")
    cp "$program" "$machine/tools"
    LD_LIBRARY_PATH=$search ldd "$program" | grep -o '/[^ ]*' | xargs cp -L -t "$machine/tools"
done
cp -L /usr/lib/x86_64-linux-gnu/libgcc_s.so.1 "$machine/tools" # glibc loads it to cancel a thread
mv "$machine" "$dir"
