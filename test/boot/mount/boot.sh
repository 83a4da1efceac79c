# boot.sh: the system of trial.sh after it was powered off, when it has booted again.
. ./checks.sh
property() { systemctl show -P "$1" "$2"; }
# after UNIT: whether it began to start when the agent was ready.
after() { [ "$(property InactiveExitTimestampMonotonic "$1")" -ge "$(property ActiveEnterTimestampMonotonic trinas)" ]; }

systemctl start multi-user.target # waits for what is still being started
is "nothing has failed" "$(systemctl --failed --plain --no-legend)" ""
is "in an order that systemd could keep" "$(journalctl -o cat | grep 'ordering cycle')" ""
is "with Proxmox's cluster file system" "$(awk '$2 == "/etc/pve" { print $3 }' /proc/self/mounts)" fuse.pmxcfs
is "the agent has waited for its disk" "$(journalctl -b -o cat TRINAS_EVENT=data-dir-missing | grep -o 'disk is not mounted at [^ ]*' | head -n 1)" \
    "disk is not mounted at /srv/disk"
is "the manual's mount is there" "$(awk '$2 == "/mnt/vms" { print $1, $3 }' /proc/self/mounts)" "127.0.0.1:/vms nfs"
ok "and what was written" cmp /etc/os-release /mnt/vms/os-release
ok "it was mounted when the agent was ready" after mnt-vms.mount
is "guests have started, from the plugin's mount" "$(property ActiveState pve-guests) $(property Result pve-guests)" "active success"
ok "when the agent was ready" after pve-guests
exit $failed
