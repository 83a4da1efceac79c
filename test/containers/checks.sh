# shellcheck shell=bash
# What run.sh does inside the hosts. Container 101 is created, mounted and started as by pve-container 6.1.
volname=101/vm-101-disk-0.raw
image=/mnt/pve/vms/images/$volname

# pve STEP...: calls the storage plugin.
pve() { TRINAS_SOCKET=/run/trinas/control.sock TRINAS_MOUNT=/mnt/pve/vms VOLUME=vms perl /plugin/t/proxmox.pl "$@"; }

# install_host gives n1 the older package.
install_host() {
    mkfs.ext4 -q -m 0 -N 100000 -E assume_storage_prezeroed=1 /dev/vda
    mkdir -p /srv/trinas /ledger /etc/pve/nodes/n{1,2,3}/lxc /var/lib/lxc/101/rootfs
    mount /dev/vda /srv/trinas
    echo 'trinas: vms' >/etc/pve/storage.cfg
    touch /usr/bin/{pmxcfs,pvesh} # the units recognize Proxmox by these
    tar -xf /plugin.tar -C /
    describe_container
    dpkg -i "/$([ "$HOSTNAME" = n1 ] && echo older || echo newer).deb" >/dev/null 2>&1
    systemctl start pve-guests
}

describe_container() {
    cat >/var/lib/lxc/101/config <<END
lxc.rootfs.path = /var/lib/lxc/101/rootfs
lxc.hook.pre-start = /var/lib/lxc/101/mount
lxc.monitor.unshare = 1
lxc.cgroup.relative = 0
lxc.cgroup.dir.monitor = lxc.monitor/101
lxc.cgroup.dir.container = lxc/101
lxc.cgroup.dir.container.inner = ns
lxc.cgroup2.memory.max = 512M
lxc.apparmor.profile = unconfined
lxc.net.0.type = empty
lxc.mount.auto = proc
lxc.mount.entry = /ledger ledger none bind 0 0
lxc.signal.halt = SIGTERM
END
    install /dev/stdin /var/lib/lxc/101/mount <<END
#!/bin/sh -e
device=\$(losetup --show -f $image)
mount \$device /var/lib/lxc/101/rootfs
losetup -d \$device
END
    # Like Proxmox's, this unit waits for its guests without a limit.
    cat >/etc/systemd/system/pve-guests.service <<END
[Unit]
After=remote-fs.target mnt-pve-vms.mount
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStop=-lxc-stop -n 101 --timeout 20
TimeoutSec=infinity
END
}

token() { trinas token | grep -oP -m 1 -- '--token \K\S+'; }

mount_volume() {
    eventually trinas volume show vms
    systemd-mount --quiet --collect --type=nfs --property=After=trinas.service 127.0.0.1:/vms /mnt/pve/vms \
        --options=vers=3,proto=tcp,mountproto=tcp,port=2049,mountport=2049,nolock,hard,nconnect=4,retry=0,lookupcache=none,actimeo=0
}

place_container() {
    rm -f /etc/pve/nodes/*/lxc/101.conf
    echo "rootfs: vms:$volname,size=1G" >"/etc/pve/nodes/$1/lxc/101.conf"
}

format_disk() {
    mkdir -p "${image%/*}"
    truncate -s 1G $image
    pve activate $volname
    mkfs.ext4 -q -O mmp -E assume_storage_prezeroed=1 "$@" $image >/dev/null
}

# The container's only process creates a file, and overwrites another one. It enters their number in the ledger, which is
# outside its disk, once both are synced.
create_container() {
    mkdir -p /tmp/root/{bin,sbin,proc,dev,ledger,spool}
    cp /bin/busybox /tmp/root/bin
    chroot /tmp/root /bin/busybox --install -s /bin
    install /dev/stdin /tmp/root/sbin/init <<'END'
#!/bin/sh
trap exit TERM
n=$(tail -n 1 /ledger/synced)
while sleep 2; do
    if echo $((n + 1)) >/spool/$((n + 1)) && echo $((n + 1)) 1<>/counter && sync /spool/$((n + 1)) /spool /counter; then
        echo $((n += 1)) >>/ledger/synced
    else
        echo $((n + 1)) >>/ledger/failed
    fi
done 2>>/ledger/errors
END
    format_disk -d /tmp/root
}

synced() { tail -n 1 /ledger/synced; }
has_synced() { (($(synced) >= $1)); }
container_root() { echo "/proc/$(lxc-info -n 101 -p -H)/root"; }

# start_container [NUMBER]: NUMBER is the ledger's last entry on the previous host.
start_container() {
    local began=$SECONDS
    rm -f /ledger/*
    echo $((${1-0} + 0)) >/ledger/synced
    [ $# = 0 ] || has_synced 1
    pve activate $volname
    systemd-run -q --collect -u container -p Delegate=yes -p DefaultDependencies=no lxc-start -F -n 101
    lxc-wait -n 101 -s RUNNING -t 300
    echo "the start took $((SECONDS - began)) s"
    continues
}

# audit ROOT: a file system has everything that the ledger lists. Reading is slow here, so of the older files, which
# an earlier audit has read, it only counts those with data.
audit() {
    local first last
    last=$(synced)
    first=$((last > 200 ? last - 200 : 1))
    (($(<"$1/counter") >= last))
    seq -f "$1/spool/%.0f" $first "$last" | xargs cat | cmp - <(seq $first "$last")
    [ "$(seq -f "$1/spool/%.0f" "$last" | xargs stat -c %s | grep -cvx 0)" = "$last" ]
    echo "all $last synced writes are there"
}

has_no_errors() {
    [ ! -s /ledger/failed ] || { head -n 3 /ledger/errors && false; }
}

continues() {
    eventually has_synced $(($(synced) + 5))
    has_no_errors
    echo 3 >/proc/sys/vm/drop_caches
    audit "$(container_root)"
}

upgrade_host() {
    says . trinas node ok-to-stop --wait
    dpkg -i /newer.deb >/dev/null 2>&1
}

cached_mib() { awk '$1 == "file" { print int($2 / 1048576) }' /sys/fs/cgroup/lxc/101/memory.stat; }

is_cached_once() {
    local before
    eventually says 1 losetup -n -O DIO -j $image
    before=$(cached_mib)
    lxc-attach -n 101 -v PATH=/bin -- /bin/sh -c 'yes 2>&- | head -c 16777216 >/large && sync /large'
    echo "a file of 16 MiB takes $(($(cached_mib) - before)) MiB of the container's memory"
    (($(cached_mib) - before < 20))
}

loop_settings() {
    local device
    truncate -s 8M "$1"
    device=$(losetup --show -f "$1")
    udevadm settle
    cat "/sys/block/${device#/dev/}"/{loop/dio,queue/read_ahead_kb,queue/max_sectors_kb} | xargs
    losetup -d "$device"
    udevadm settle
}

# A loop device on a local file is as before, even if it has served a volume in between.
leaves_other_loops() {
    local before
    before=$(loop_settings /local.raw)
    says '^0 ' echo "$before"
    says '^1 ' loop_settings /mnt/pve/vms/vm.raw
    says "^$before\$" loop_settings /local.raw
    ln -s /dev/null /etc/udev/rules.d/90-trinas-loop.rules # the manual's switch
    udevadm control --reload
    says '^0 ' loop_settings /mnt/pve/vms/vm.raw
    rm /etc/udev/rules.d/90-trinas-loop.rules
    udevadm control --reload
}

reach_quota() { says . trinas volume set vms --quota 4M --force; }
fill_disk() { fallocate -l $(($(df -m --output=avail /srv/trinas | tail -n 1) - 250))M /srv/trinas/filler; }

# hold_space leaves 32 MiB that only a snapshot has.
hold_space() {
    mkdir /mnt/pve/vms/images/102
    head -c 32M </dev/urandom >/mnt/pve/vms/images/102/vm-102-disk-0.raw
    pve snapshot old 102/vm-102-disk-0.raw
    truncate -s 0 /mnt/pve/vms/images/102/vm-102-disk-0.raw
}
release_space() { pve delsnapshot old 102/vm-102-disk-0.raw; }

waits() {
    local before
    eventually refuses "containers on $HOSTNAME wait for space in volume vms: 101" trinas health
    before=$(synced)
    sleep 15
    [ "$(synced)" = "$before" ]
    has_no_errors
}

# pvestatd's calls return, and a VM still gets the error that pauses it.
host_works() {
    eventually says ' 1$' pve status 5
    says . timeout -s KILL 10 stat -f "$(container_root)/"
    says . timeout -s KILL 10 stat $image
    says loop timeout -s KILL 10 losetup --associated $image
    says $volname pve list 101
    says . trinas df vms
    refuses 'No space left' qemu-io -f raw -t none -c 'write 0 4k' /mnt/pve/vms/vm.raw
}

# The old copy gets errors although the volume is full, and does not get its disk back until the advised command ends it.
is_fenced() {
    eventually test -s /ledger/failed
    eventually refuses 'guest 101 was fenced.*lxc-stop -k -n 101' pve activate $volname
    lxc-stop -k -n 101
}

# check_disk is pct fsck. Status 1 means that it has corrected the file system.
check_disk() {
    pve activate $volname
    fsck -a $image >/dev/null || [ $? = 1 ]
}

stop_and_check() {
    lxc-stop -n 101
    pve deactivate $volname
    says . e2fsck -fn $image
}
