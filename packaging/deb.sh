#!/bin/sh
# deb.sh [ARCH [VERSION]]: builds the Debian package for ARCH (amd64 or arm64; default: this machine's)
# into build/deb, and checks it: lintian, the units, their sandbox. VERSION takes the place of the
# one from version.sh: make boot needs a newer package to upgrade to.
#
# Works on a copy of the sources, because dpkg-buildpackage writes beside and into what it builds.
# Only Go's downloads use the network. SOURCE_DATE_EPOCH is the changelog's date unless set.
set -eu
cd "$(dirname "$0")/.."
arch=${1:-$(dpkg --print-architecture)}
version=${2:-$(packaging/version.sh)}
out=$PWD/build/deb
src=$out/source-$arch

# debian/rules downloads nothing, so it needs the right toolchain in PATH.
go_dir=$(packaging/find-go.sh) || { echo "$go_dir" >&2; exit 1; }
PATH=$go_dir:$PATH
go mod download

rm -rf "$src"
mkdir -p "$src"
trap 'rm -rf "$src"' EXIT
trap 'exit 1' HUP INT TERM
tar -c --exclude=./build --exclude=./.git --exclude=./test/e2e/out . | tar -x -C "$src"

read -r _ newest _ <debian/changelog
# An entry of NEWS needs the version of one in the changelog.
sed -s -i "1s/$newest/($version)/" "$src/debian/changelog" "$src/debian/NEWS"
# The results go to the directory above the sources: $out. The build needs no C compiler.
(cd "$src" && DEB_BUILD_OPTIONS=nocheck dpkg-buildpackage --ignore-builtin-builddeps -b -us -uc -a "$arch")

changes=$out/trinas_${version}_$arch.changes
lintian --allow-root --fail-on error,warning "$changes"

dpkg-deb -x "$out/trinas_${version}_$arch.deb" "$src/root"
units=$(find "$src/root" -path '*/lib/systemd/system')
# The program is not installed here; whatever else systemd says about the units is an error.
if systemd-analyze verify --man=no "$units"/trinas*.service "$units"/trinas*.socket "$units"/trinas*.timer 2>&1 |
    grep trinas | grep -v 'Command /usr/\(bin/trinas\|libexec/trinas/unmount\) is not executable'; then
    exit 1
fi
# The threshold is ten times the exposure.
for service in trinas:19 trinas-pve:29 trinas-journal@:19 trinas-data:59; do
    threshold=${service#*:} service=${service%:*}
    if ! systemd-analyze security --offline=true --threshold="$threshold" --no-pager "$units/$service.service" >"$src/exposure"; then
        cat "$src/exposure"
        exit 1
    fi
    tail -1 "$src/exposure"
done
# The limit catches a large dependency that was linked by mistake, or debug information.
installed=$(du -sk --apparent-size "$src/root" | cut -f 1) limit=32
echo "installed: $((installed / 1024)) MiB of $limit"
if [ "$installed" -gt $((limit * 1024)) ]; then
    echo "the package is too large: go tool nm -size -sort size build/trinas shows what has grown" >&2
    exit 1
fi
ls -l "$out/trinas_${version}_$arch.deb"
