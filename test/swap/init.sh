#!/bin/busybox sh
# shellcheck shell=sh
# The first process of the host that run.sh boots. The first disk has the data directory, and the second is swap.
set -eu
export PATH=/bin
groups=/sys/fs/cgroup
result=PASS
trap 'echo "swap-test: FAIL"; tail /agent.log; poweroff -f' EXIT

# within GROUP COMMAND...: runs a command in a control group.
within() (
    mkdir -p "$groups/$1"
    echo 0 >"$groups/$1/cgroup.procs"
    shift
    exec "$@"
)

# occupy GROUP MIB: starts an idle guest, and returns once it has its memory or is killed.
occupy() {
    mkfifo "/run/$1"
    within "$1" dd if=/dev/zero bs="$2M" count=1 | { head -c 1 >"/run/$1" && sleep 9999; } &
    cat "/run/$1" >/dev/null
}

# copy GROUP FILE: writes 192 MiB through the page cache.
copy() {
    for _ in $(seq 192); do cat /noise; done | within "$1" dd of="$2" bs=1M iflag=fullblock conv=fsync status=none
}

# expect TEXT VALUE OPERATOR BOUND
expect() {
    echo "$1: $2 (expected: $3 $4)"
    test "$2" "$3" "$4" || result=FAIL
}

swapped() { echo $(($(cat "$groups/$1/memory.swap.current") >> 20)); }
cached() { awk '$1 == "file" { print int($2 / 1048576) }' $groups/agent/memory.stat; }
read_image() { dd if=/mnt/image of=/dev/null bs=1M iflag=direct status=none; }

/bin/busybox --install -s /bin
mkdir -p /proc /sys /dev /run/trinas /tmp /etc/trinas /var/lib /srv /mnt /container
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mount -t cgroup2 cgroup2 $groups
echo +memory >$groups/cgroup.subtree_control
for module in /modules/*; do
    insmod "$module" 2>/dev/null || true # some need another CPU
done
mount -t ext4 /dev/vda /srv
mkswap /dev/vdb >/dev/null
swapon /dev/vdb
hostname n1
ip link set lo up
ip link add type veth
ip address add 10.88.0.1/24 dev veth0
ip link set veth0 up
ip link set veth1 up
head -c 1048576 /dev/urandom >/noise
echo y >/sys/kernel/mm/lru_gen/enabled # the default of newer kernels
sh -e /settings

printf '[log]\nlimit = "256MiB"\nsegment = "16MiB"\n[alert]\nmail = ""\n' >/etc/trinas/trinas.toml
within agent trinas agent >/agent.log 2>&1 &
timeout 60 sh -c 'until test -S /run/trinas/control.sock; do sleep 0.1; done'
echo 0 >$groups/agent/memory.swap.max
trinas init --name test --data-dir /srv --network 10.88.0.0/24 >/dev/null
trinas volume create vms >/dev/null
mount -t nfs -o vers=3,proto=tcp,hard,nolock,nconnect=4,port=2049,mountport=2049,mountproto=tcp,addr=127.0.0.1 127.0.0.1:/vms /mnt

truncate -s 256M /mnt/container
mke2fs -F -b 4096 -i 1048576 /mnt/container >/dev/null
mount -t ext4 -o loop /mnt/container /container
occupy container 64
echo 128M >$groups/container/memory.max
echo 0 >$groups/container/memory.swap.max
copy container /container/file || result=FAIL
echo 1 >$groups/container/cgroup.kill
umount /container
expect "processes killed in a container that writes" "$(sed -n 's/^oom_kill //p' $groups/container/memory.events)" -eq 0

echo 3 >/proc/sys/vm/drop_caches
size=$(awk '$1 == "MemAvailable:" { print int($2 / 1024) - 55 }' /proc/meminfo)
occupy vm "$size"
copy task /mnt/image
expect "MiB of a VM's $size in swap after a copy" "$(swapped vm)" -lt $((size / 6))
for _ in 1 2 3; do read_image; done
expect "the same after reads" "$(swapped vm)" -lt $((size / 6))

occupy second 200
expect "MiB in swap when the VMs do not fit" $(($(swapped vm) + $(swapped second))) -gt 50
expect "processes killed on the host" "$(sed -n 's/^oom_kill //p' /proc/vmstat)" -eq 0

echo 1 >$groups/vm/cgroup.kill
echo 1 >$groups/second/cgroup.kill
read_image
expect "MiB in the agent's page cache when memory is free" "$(cached)" -gt 150

echo "swap-test: $result"
poweroff -f
