#!/bin/sh
# install.sh SECONDS: gives this data node a guest that starts at each boot and takes that long to stop, and a pool as in
# docs/pools.md. Runs where this folder is. It can be repeated for a new cluster.
set -eux
cd "$(dirname "$0")"
id=20$(hostname | tr -d n)
echo "$1" >/etc/guest-seconds
rm -f /etc/pve/nodes/*/qemu-server/10?.conf
printf 'onboot: 1\nscsi0: vms:%s/vm-%s-disk-0.raw\n' "$id" "$id" >"/etc/pve/nodes/$(hostname)/qemu-server/$id.conf"
trinas image import vms "images/$id/vm-$id-disk-0.raw" /etc/hostname
printf '#!/bin/sh\ncat >/dev/null\n' >/usr/sbin/sendmail # Proxmox has one
chmod 755 /usr/sbin/sendmail
install -m 755 guest.sh /usr/local/bin/guest
mkdir -p /etc/systemd/system/pve-guests.service.d /var/log/journal /srv/hdd
printf '[Service]\nExecStart=/usr/local/bin/guest start\nExecStop=/usr/local/bin/guest stop\n' >/etc/systemd/system/pve-guests.service.d/guest.conf
journalctl --flush

if ! mountpoint -q /srv/hdd; then
    install -m 644 loop-devices.service /etc/systemd/system/
    systemctl enable --now loop-devices.service
    truncate -s 2G /var/hdd.ext4
    mke2fs -q -t ext4 /var/hdd.ext4
    echo '/var/hdd.ext4 /srv/hdd ext4 loop,nofail 0 0' >>/etc/fstab
    systemctl daemon-reload
    systemctl start /srv/hdd
    trinas pool add hdd /srv/hdd
    trinas check | grep '/srv/hdd is not ordered before the agent'
    sed -i 's/loop,nofail/&,x-systemd.before=trinas.service/' /etc/fstab
fi
systemctl daemon-reload
if trinas check | grep 'is not ordered'; then exit 1; fi
guest start
