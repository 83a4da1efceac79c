#!/bin/sh
# root.sh DIR: creates DIR/root.raw and DIR/vmlinuz for the hosts of run.sh. Like Proxmox VE 9, they have Debian 13, LXC
# and a newer kernel. It needs root and a Debian mirror.
set -eu

work=$(mktemp -d "$(realpath "$1").XXXXXX")
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 1' HUP INT TERM
chmod 755 "$work"
mkdir "$work/out"

mirror=${DEBIAN_MIRROR:-http://deb.debian.org/debian}
INITRD=No mmdebstrap --quiet --variant=apt \
    --include=systemd-sysv,udev,dbus,kmod,iproute2,netbase,e2fsprogs,dmsetup,nfs-common,lxc,busybox-static,libjson-perl,qemu-utils,jq,sqlite3 \
    --customize-hook="chroot \"\$1\" apt-get -qq install --no-install-recommends -t trixie-backports linux-image-cloud-amd64" \
    trixie "$work/root" "deb $mirror trixie main" "deb $mirror trixie-backports main"
systemctl -q --root "$work/root" mask lxc-net.service
cp "$work"/root/boot/vmlinuz-* "$work/out/vmlinuz"
test/hosts/image.sh "$work/out/root.raw" "$work/root"
mv "$work/out" "$1"
