#!/bin/busybox sh
# shellcheck shell=sh
# The first process of the machine that zfs-test.sh boots. The first disk is for the agents' messages, the second is under test.
export PATH=/bin LD_LIBRARY_PATH=/lib
/bin/busybox --install -s /bin 2>/dev/null # it leaves the real ip
mkdir -p /proc /sys /dev /run /tmp /etc /var
ln -s /run /var/run
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
for module in /modules/*; do
    insmod "$module"
done
zfs version
result=FAIL
if zpool create -m /var/tmp lab /dev/vda1 &&
    TRINAS_BINARY=/bin/trinas TRINAS_ZFS_DISK=/dev/vdb1 xargs filesystems.test -test.v -test.run ZFS </flags; then
    result=PASS
fi
echo "zfs-test: $result"
poweroff -f
