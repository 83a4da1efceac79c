#!/bin/bash
# The first process of the host that speed.sh boots. It runs three agents. On each one's disk, a write takes 1 ms and a flush 5 ms.
set -eu
export PATH=/run:/usr/sbin:/usr/bin
trap 'busybox reboot -f' EXIT
image=/mnt/image.raw

start_agent() {
    local disk
    mkdir "/srv/$1"
    truncate -s 2G "/tmp/disk$1"
    mkfs.ext4 -q -N 2000 -E assume_storage_prezeroed=1 "/tmp/disk$1"
    disk=$(losetup --show -f "/tmp/disk$1")
    dmsetup create "slow$1" --noudevsync --table "0 $(blockdev --getsz "$disk") delay $disk 0 0 $disk 0 1 $disk 0 5"
    mount "/dev/dm-$(($1 - 1))" "/srv/$1"
    cat >"/tmp/$1.toml" <<END
data_dir = "/srv/$1"
state_dir = ""
node.name = "n$1"
control.socket = "/run/$1.sock"
peer.listen = "127.0.0.$1:7370"
nfs = { listen = ["127.0.0.$1:2049"], portmap = "off" }
nbd.socket = ""
web.listen = ""
alert.mail = ""
log = { limit = "256MiB", segment = "16MiB" }
END
    trinas agent --config "/tmp/$1.toml" >"/tmp/$1.log" 2>&1 &
    until [ -S "/run/$1.sock" ]; do
        kill -0 $! || { cat "/tmp/$1.log" && false; }
        sleep 0.5
    done
}

node() { trinas --socket "/run/$1.sock" "${@:2}"; }

create_inputs() {
    local i
    mkdir -p /tmp/times /tmp/p/{DEBIAN,usr/share/p}
    printf 'Package: p\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: p\n' >/tmp/p/DEBIAN/control
    for i in {1..100}; do printf "%$((i * 100))s" x >"/tmp/p/usr/share/p/$i"; done
    dpkg-deb -Znone -b /tmp/p /tmp/p.deb >/dev/null
    printf 'create table if not exists t(a); insert into t values(randomblob(500 + %d));\n' {1..20} >/tmp/sql
    head -c 16M /dev/urandom >/tmp/large
}

# timed NAME COMMAND...: appends the command's time to a file.
timed() {
    local began=${EPOCHREALTIME/./}
    "${@:2}" >/dev/null
    echo $(((${EPOCHREALTIME/./} - began) / 1000)) >>"/tmp/times/$1"
}

# The agents keep their caches.
forget_cache() {
    sync -f /media
    for file in /media/large $image; do dd if="$file" iflag=nocache count=0 status=none; done
}

# measure MODE ROUND: MODE is cached, direct, or direct-KIB for another read-ahead.
measure() {
    local device root=/media/$1-$2
    device=$(losetup --show -f $image)
    [ "$1" = cached ] || trinas loop-direct-io "${device#/dev/}"
    [ "$1" = cached ] || grep -qx 1 "/sys/block/${device#/dev/}/loop/dio"
    [[ $1 != direct-* ]] || blockdev --setra $((${1#direct-} * 2)) "$device"
    mount "$device" /media
    if [[ $1 != direct-* ]]; then
        mkdir -p "$root"/var/lib/dpkg/{updates,info}
        timed "copy of 4 MiB, $1" dd if=/tmp/large of="$root/copy" bs=128k count=32 conv=fsync status=none
        timed "20 SQLite transactions, $1" sqlite3 "$root/sqlite" '.read /tmp/sql'
        timed "dpkg with 100 files, $1" dpkg --root="$root" --log=/dev/null -i /tmp/p.deb
    fi
    [ -e /media/large ] || cp /tmp/large /media
    forget_cache
    timed "sequential read of 16 MiB, $1" dd if=/media/large of=/dev/null bs=128k status=none
    umount /media
    losetup -d "$device"
    trinas loop-direct-io "${device#/dev/}"
}

mount -t proc proc /proc
mount -t sysfs sysfs /sys
mountpoint -q /dev || mount -t devtmpfs devtmpfs /dev
for dir in /run /srv /tmp; do mount -t tmpfs tmpfs $dir; done
cp /trinas /run
modprobe -a loop dm-delay nfsv3
ip link set lo up
create_inputs
for n in 1 2 3; do start_agent $n; done
node 1 init --name test >/dev/null
for n in 2 3; do node $n join 127.0.0.1:7370 --token "$(node 1 token | grep -oP -m 1 -- '--token \K\S+')" >/dev/null; done
node 1 volume create vms --replicas 3
node 1 volume primary vms n1
mount -t nfs -o vers=3,proto=tcp,mountproto=tcp,port=2049,mountport=2049,nolock,hard,nconnect=4,lookupcache=none,actimeo=0 127.0.0.1:/vms /mnt
truncate -s 1G $image
mkfs.ext4 -q -E assume_storage_prezeroed=1 $image

: "${MODES:=cached,direct}"
for round in {1..5}; do
    echo "round $round"
    for mode in ${MODES//,/ }; do measure "$mode" "$round"; done
done
for file in /tmp/times/*; do
    sort -n "$file" | xargs | awk -v name="${file##*/}" '{ printf "%s: median %d ms, %d to %d\n", name, $3, $1, $5 }'
done
sleep 1 # for the console
