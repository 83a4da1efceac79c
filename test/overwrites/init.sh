#!/bin/busybox sh
# shellcheck shell=sh
# The guest's first process. It runs workloads.sh in the Debian system on the recorded disk.
/bin/busybox --install -s /bin
mkdir -p /dev /debian
mount -t devtmpfs devtmpfs /dev
for module in /modules/*; do
    insmod "$module"
done
for _ in $(seq 30); do
    [ -b /dev/sda ] || sleep 1
done
mount -t ext4 /dev/sda /debian &&
    mount -t proc proc /debian/proc &&
    mount -t devtmpfs devtmpfs /debian/dev &&
    mkdir -p /debian/dev/shm &&
    mount -t tmpfs tmpfs /debian/dev/shm &&
    mount -t tmpfs tmpfs /debian/run &&
    mount -t ext4 -o ro /dev/vda /debian/mnt &&
    cp /workloads.sh /debian/run &&
    chroot /debian /bin/sh /run/workloads.sh
poweroff -f
