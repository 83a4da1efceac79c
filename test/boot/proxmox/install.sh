#!/bin/sh
# install.sh: makes this machine look like a node of Proxmox, to systemd and to the agent. Runs where this folder is, with the programs
# pmxcfs and pvehost in it.
#
# The units do nothing by themselves: they have the order that was read in pve-manager 9, pve-cluster 9, pve-ha-manager 5 and Debian's
# corosync. rrdcached has an init script only, so its unit has what systemd's generator makes of that ($remote_fs, $named, $time,
# $network). So pve-cluster starts after every NFS mount of /etc/fstab, and whatever such a mount needs must not wait for /etc/pve.
set -e
cd "$(dirname "$0")"
install -m 755 pmxcfs pvehost /usr/bin/
install -m 755 ha-manager /usr/sbin/
# The machines stand for real servers, also on a host that is virtual.
# shellcheck disable=SC2016 # the new script expands them
printf '%s\n' '#!/bin/sh' '[ "$*" != --vm ] || { echo none; exit 1; }' 'exec /usr/bin/systemd-detect-virt "$@"' >/usr/local/bin/systemd-detect-virt
chmod 755 /usr/local/bin/systemd-detect-virt
install -m 644 units/* /etc/systemd/system/
mkdir -p /var/lib/pve-cluster
cp -r etc-pve/. /var/lib/pve-cluster/
chmod 700 /var/lib/pve-cluster/priv
systemctl enable -q --now $(cd units && ls *.service)
