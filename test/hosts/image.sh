#!/bin/sh
# image.sh IMAGE DIR: turns the Debian system in DIR into a system disk for machines.sh.
set -eu

PATH=$PATH:/usr/sbin:/sbin
root=$2
rm -f "$root/etc/hostname"

# machines.sh sends its scripts to this port, in a network that only it can reach. The kernel's command line sets ADDRESS.
cat >"$root/etc/systemd/system/shell.socket" <<'END'
[Socket]
ExecStartPre=ip link set eth0 up
ExecStartPre=ip address add ${ADDRESS} dev eth0
ListenStream=2222
Accept=yes
[Unit]
Requires=sys-subsystem-net-devices-eth0.device
After=sys-subsystem-net-devices-eth0.device
[Install]
WantedBy=sockets.target
END
cat >"$root/etc/systemd/system/shell@.service" <<'END'
[Service]
ExecStart=-/bin/bash
StandardInput=socket
END
systemctl -q --root "$root" enable shell.socket
systemctl -q --root "$root" mask getty.target timers.target e2scrub_reap.service
mke2fs -q -t ext4 -E lazy_itable_init=0,lazy_journal_init=0 -d "$root" "$1" 2G
