# setup.sh: what both trials of the plugin's mount begin with: a guest that has booted Debian gets the order of a node of Proxmox and this
# package; its agent is a cluster of one with the volume "vms", on a disk of its own, and pvestatd calls the plugin, so that the volume is
# mounted.
. ./checks.sh
M=/mnt/pve/vms
unit=mnt-pve-vms.mount
property() { systemctl show -P "$1" "${2:-$unit}"; }
mount_id() { awk -v at=$M '$5 == at { print $1 }' /proc/self/mountinfo; }
# until_ok COMMAND...: waits until the command succeeds.
until_ok() {
    for _ in $(seq 150); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.1
    done
    "$@"
}
mounted() { [ -n "$(mount_id)" ]; }
# have UNIT LINE...: stops one of Proxmox's services and has it do something, by these lines for its [Service].
have() {
    systemctl stop "$1"
    mkdir -p "/etc/systemd/system/$1.service.d"
    printf '%s\n' '[Service]' 'ExecStart=' "${@:2}" >"/etc/systemd/system/$1.service.d/trial.conf"
    systemctl daemon-reload
}

ok "systemd is the first process" [ "$(cat /proc/1/comm)" = systemd ]
ok "it is a node of Proxmox" sh proxmox/install.sh
truncate -s 1G /var/disk.img
mke2fs -q -t ext4 /var/disk.img
mkdir /srv/disk
echo '/var/disk.img /srv/disk ext4 loop,nofail 0 0' >>/etc/fstab
systemctl daemon-reload
ok "a disk for the data" systemctl start srv-disk.mount
mkdir -m 700 /srv/disk/trinas
ok "the package installs" dpkg -i trinas.deb
ok "the agent runs" systemctl is-active trinas.service
printf '%s\n' 'data_dir = "/srv/disk/trinas"' '[peer]' 'advertise = "127.0.0.1:7370"' >/etc/trinas/trinas.toml # the guest has no network
systemctl restart trinas
is "the agent and its threads have its name" "$(sort -u /proc/"$(property MainPID trinas)"/task/*/comm)" trinas
ok "a cluster of one" trinas init --name alone
ok "a volume" trinas volume create vms --replicas 1

# Whoever calls the plugin is a service, as pvestatd is.
have pvestatd Type=exec RemainAfterExit=no 'ExecStart=/usr/bin/perl /guest/storage.pl serve'
ok "pvestatd" systemctl start pvestatd
ok "mounted" until_ok mounted
mounted || { journalctl -u trinas -u pvestatd -u $unit | tail -n 20; exit 1; }
