#!/bin/sh
# install.sh: makes this machine one of four Proxmox hosts with one /etc/pve, HA, guests and a UPS. It runs after
# ../proxmox/install.sh, first on n1, where this directory is.
set -eu
cd "$(dirname "$0")"
units=/etc/systemd/system

# guest HOST ID STORAGE ONBOOT TIME_TO_STOP
guest() {
    printf '%s\n' "scsi0: $3:$2/vm-$2-disk-0.raw" "onboot: $4" "description: $5" >"nodes/$1/qemu-server/$2.conf"
}

create_cluster() (
    mkdir -p /shared/online /shared/shutdown /shared/pve/ha /shared/pve/priv/lock
    touch /shared/events /shared/stale-lock
    cd /shared/pve
    chmod 700 priv
    cp /etc/pve/storage.cfg .
    echo 'ha: shutdown_policy=migrate' >datacenter.cfg
    services=
    for i in 1 2 3 4; do
        mkdir -p nodes/n$i/qemu-server
        guest n$i 10$i vms 0 1s
        printf 'vm: 10%s\n\tmax_relocate 2\n\tmax_restart 0\n\n' $i >>ha/resources.cfg
        services="$services,\"vm:10$i\":{\"node\":\"n$i\",\"state\":\"freeze\"}" # until their disks exist
    done
    guest n2 105 local 1 0s
    printf 'vm: 105\n\tstate stopped\n' >>ha/resources.cfg
    services="$services,\"vm:105\":{\"node\":\"n2\",\"state\":\"stopped\"}"
    echo "{\"service_status\":{${services#,}}}" >ha/manager_status
    guest n1 201 vms 1 1s
    guest n1 301 local 1 0s
    guest n4 204 vms 1 20s
    guest n4 304 local 1 0s
)

# extend UNIT LINE...
extend() {
    directory=$units/$1.service.d
    shift
    mkdir -p "$directory"
    printf '%s\n' '[Service]' "$@" >>"$directory/site.conf"
}

[ "$(hostname)" != n1 ] || create_cluster
systemctl stop pve-guests pve-ha-lrm pve-ha-crm corosync pve-cluster
rm -r /var/lib/pve-cluster
ln -s /shared/pve /var/lib/pve-cluster
for command in pvesh pvenode pvecm; do
    printf '#!/bin/sh\nexec pvehost %s "$@"\n' $command >/usr/bin/$command
    chmod 755 /usr/bin/$command
done
for daemon in corosync pve-ha-crm pve-ha-lrm; do
    extend $daemon Type=exec RemainAfterExit=no KillMode=mixed TimeoutStopSec=infinity ExecStart= "ExecStart=pvehost $daemon"
done
extend pve-cluster 'ExecStartPre=pvehost members'
extend pve-guests TimeoutSec=infinity 'ExecStart=pvesh --nooutput create /nodes/localhost/startall' \
    'ExecStop=pvesh --nooutput create /nodes/localhost/stopall'
install -m 644 units/* $units/
mkdir -p /var/log/journal
journalctl --flush

role=secondary
echo MODE=netclient >/etc/nut/nut.conf
if [ "$(hostname)" = n1 ]; then
    role=primary
    echo MODE=netserver >/etc/nut/nut.conf
    echo 'ups.status: OL' >/shared/ups.seq
    printf '%s\n' '[ups]' 'driver = dummy-ups' 'port = /shared/ups.seq' >/etc/nut/ups.conf
    echo 'LISTEN n1' >/etc/nut/upsd.conf
    printf '%s\n' '[monitor]' 'password = test' 'upsmon primary' >/etc/nut/upsd.users
fi
printf '%s\n' "MONITOR ups@n1 1 monitor test $role" 'POLLFREQ 1' 'POLLFREQALERT 1' 'FINALDELAY 0' >/etc/nut/upsmon.conf

systemctl enable -q watchdog-mux.service remote-shutdown.path late-alert.service
systemctl start watchdog-mux.service remote-shutdown.path late-alert.service pve-ha-lrm.service
