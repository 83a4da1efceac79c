#!/bin/sh
# guest.sh start|stop: stands for this node's guest, as pve-guests.service starts and stops it. Its disk is active, and
# while it stops it writes for as many seconds as /etc/guest-seconds says. The files /var/guest.* say how each went.
set -eu
id=20$(hostname | tr -d n)
disk=images/$id/vm-$id-disk-0.raw

case $1 in
start)
    if timeout 15 trinas image activate vms "$disk" >&2; then echo started; else echo 'stayed off'; fi >/var/guest.started
    ;;
stop)
    end=$(($(date +%s) + $(cat /etc/guest-seconds)))
    echo hung >/var/guest.stopped
    while [ "$(date +%s)" -lt "$end" ]; do
        timeout 5 trinas image import vms "written-$id" /etc/hostname --replace
        sleep 0.5
    done
    timeout 5 trinas image deactivate vms "$disk"
    echo stopped >/var/guest.stopped
    ;;
esac
