#!/bin/sh
# deps.sh PACKAGE...: installs the Debian packages of the list that are missing, as root or by sudo.
#
# It never removes a package. One that provides a listed name counts as that package: Proxmox's QEMU
# provides qemu-utils, and installing Debian's would remove Proxmox.
#
# No service is started or enabled by it: the tests need only the programs, and an NFS server and
# rpcbind would take ports 2049 and 111 of the machine. Services of packages that were there before
# are left alone.
set -eu

installed() {
    dpkg-query -W -f '${db:Status-Status} ${Package}, ${Provides}\n' |
        sed -En 's/^(installed|triggers-[a-z]+) //p' | tr , '\n' | awk '{print $1}'
}

# has LIST NAME
has() {
    echo "$1" | grep -qxF -e "$2"
}

if ! command -v dpkg-query >/dev/null; then
    echo "this system has no dpkg: if a program is missing, install your equivalents of: $*" >&2
    exit 0
fi

before=$(installed)
missing=
for package; do
    has "$before" "$package" || missing="$missing $package"
done
[ -n "$missing" ] || exit 0

if [ "$(id -u)" = 0 ]; then
    sudo=
elif command -v sudo >/dev/null 2>&1; then
    sudo=sudo
else
    echo "missing packages:$missing" >&2
    echo "install them as root, then run make again: apt-get --no-remove install$missing" >&2
    exit 1
fi

# policy-rc.d is how Debian asks "may this service start now?" while packages are installed
# (invoke-rc.d(8)); 101 says no.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
    trap '$sudo rm -f "$policy"' EXIT
    trap 'exit 1' HUP INT TERM
    printf '#!/bin/sh\nexit 101\n' | $sudo tee "$policy" >/dev/null
    $sudo chmod 755 "$policy"
fi

# Without --force-confold, an edited configuration file would leave its package half configured.
install() {
    # shellcheck disable=SC2086 # one word per package
    $sudo env DEBIAN_FRONTEND=noninteractive apt-get -y -qq -o DPkg::Lock::Timeout=60 \
        -o DPkg::Options::=--force-confold --no-install-recommends --no-remove install $missing
}

echo "installing:$missing"
if ! install </dev/null; then
    # A new Proxmox host fails this for its enterprise repository, but still gets Debian's lists.
    $sudo apt-get -qq update || true
    if ! install </dev/null; then
        echo "cannot install:$missing. The lines above say why." >&2
        echo "If apt would have to remove packages, run this target in a Debian VM or container instead." >&2
        exit 1
    fi
fi

# Nor shall they start at the next boot.
if [ -d /run/systemd/system ]; then
    case "$missing " in *" nfs-kernel-server "*)
        $sudo systemctl disable -q nfs-server.service ;;
    esac
    case "$missing " in *" prometheus "*)
        $sudo systemctl disable -q prometheus.service ;;
    esac
    case "$missing " in *" postgresql "*)
        has "$before" postgresql-common || $sudo systemctl disable -q postgresql.service ;;
    esac
    if ! has "$before" rpcbind && has "$(installed)" rpcbind; then
        $sudo systemctl disable -q rpcbind.service rpcbind.socket
    fi
fi
