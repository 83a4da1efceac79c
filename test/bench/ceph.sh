#!/bin/sh
# ceph.sh DIR MIB: starts a Ceph monitor and three BlueStore OSDs of MIB each on files below DIR, and
# creates the pool "rbd" with three copies. It listens on 127.0.0.1, so run it in a network
# namespace of its own. The daemons keep running, and their pids go to DIR/pids.
#
# ceph.sh DIR MIB ADDRESS SUBNET NAMESPACE:DEVICE...: the same with the monitor at ADDRESS, and each OSD
# in its own network namespace, on its own device.
set -eu
dir=$1 mib=$2 monitor=${3:-127.0.0.1} public="public addr = 127.0.0.1"
if [ $# -gt 2 ]; then
    public="public network = $4"
    shift 4
else
    set -- "" "" ""
fi
mkdir -p "$dir/mon" "$dir/run" "$dir/log"
export CEPH_CONF="$dir/ceph.conf"
cat >"$CEPH_CONF" <<END
[global]
fsid = $(cat /proc/sys/kernel/random/uuid)
mon host = v2:$monitor:3300
$public
auth cluster required = none
auth service required = none
auth client required = none
osd pool default size = 3
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
mon data avail crit = 1
run dir = $dir/run
crash dir = $dir/log
log file = $dir/log/\$name.log
mon cluster log file = $dir/log/cluster.log
mon data = $dir/mon
osd data = $dir/osd\$id
bluestore block size = $((mib << 20))
bluestore debug enforce settings = ssd
osd op num shards = 2
debug ms = 0/0
debug osd = 0/0
debug bluestore = 0/0
debug rocksdb = 0/0
rbd cache = false
END

start() {
    "$@" -f </dev/null >/dev/null 2>&1 &
    echo $! >>"$dir/pids"
}

ceph-mon --mkfs -i a
start ceph-mon -i a
id=0
for place; do
    uuid=$(cat /proc/sys/kernel/random/uuid)
    ceph osd new "$uuid"
    mkdir "$dir/osd$id"
    if [ -n "$place" ]; then
        ln -s "${place#*:}" "$dir/osd$id/block"
    else
        # An OSD normally has a raw device. With every block written, the file system adds no work.
        dd if=/dev/zero of="$dir/osd$id/block" bs=1M count="$mib" oflag=direct status=none
    fi
    ceph-osd -i $id --mkfs --osd-uuid "$uuid"
    start ${place:+ip netns exec "${place%%:*}"} ceph-osd -i $id
    id=$((id + 1))
done
ceph osd pool create rbd 32
rbd pool init rbd
