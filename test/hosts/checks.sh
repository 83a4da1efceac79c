# shellcheck shell=bash
# What run.sh does inside the hosts. n1 has blank disks, n2 the installer's LVM, and n3 its ZFS pool.
set -e
export LVM_SUPPRESS_FD_WARNINGS=1

# install_host lays out the second disk as pve-installer's Proxmox/Install.pm does, and installs the package.
install_host() {
    mkdir -p /etc/pve/priv /etc/pve/nodes/n{1,2,3}/qemu-server /mnt/pve
    echo '/opt 192.0.2.0/24(ro,no_subtree_check)' >/etc/exports
    echo kept >/opt/file
    : >/etc/fstab
    case $HOSTNAME in
    n2)
        printf 'label: gpt\n,1M,21686148-6449-6E6F-744E-656564454649\n,1G,U\n,,V\n' | sfdisk -q /dev/nvme0n2
        udevadm settle
        vgcreate -qq pve /dev/nvme0n2p3
        lvcreate -qq -L 2G -n root pve
        lvcreate -qq -L 12G -n data pve
        lvconvert -qq --yes --type thin-pool --poolmetadatasize 64M --chunksize 1M pve/data 2>/dev/null
        printf 'lvmthin: local-lvm\n\tthinpool data\n\tvgname pve\n' >/etc/pve/storage.cfg
        enable_nfs_server
        systemctl start nfs-server
        ;;
    n3)
        zpool create -o ashift=12 -O compression=on rpool /dev/nvme0n2
        zfs create rpool/data
        zfs create -o mountpoint=/var/lib/vz rpool/var-lib-vz
        echo vm.swappiness=60 >/etc/sysctl.d/own.conf
        ;;
    esac
    chmod 700 /etc/pve/priv
    touch /usr/bin/{pmxcfs,pvesh} # the units recognize Proxmox by these
    imitate_newer_kernel
    remember_host
    dpkg -i /trinas.deb >/dev/null 2>&1
    systemctl -q is-active trinas
    kernel_has 1 60
    program_is_locked
}

# program_is_locked: the unit's limit and its filter of system calls let the agent lock its program in memory.
program_is_locked() {
    says '^VmLck:\s+[1-9]' cat "/proc/$(systemctl show -P MainPID trinas)/status"
    journalctl --sync
    test -z "$(journalctl -q TRINAS_EVENT=program-not-locked)"
}

# interrupted ARGUMENT...: runs trinas prepare, kills it after each program that changes something, and repeats it.
interrupted() {
    local program kills=0
    mkdir -p /tmp/killers
    for program in lvcreate mkfs.ext4 systemctl mount zfs; do
        cat >/tmp/killers/$program <<END
#!/bin/sh
$(command -v $program) "\$@" || exit
case \$1 in list | get) ;; *) kill -KILL \$PPID ;; esac
END
    done
    chmod +x /tmp/killers/*
    until PATH=/tmp/killers:$PATH trinas prepare --yes "$@" >/tmp/out 2>&1; do
        (($? == 137 && ++kills < 8)) || { cat /tmp/out; return 1; }
    done 2>/dev/null
    echo "killed $kills times: $(</tmp/out)"
    ((kills >= 3))
    says '"changed": false' trinas prepare --json "$@"
}

# prepare_data SOURCE
prepare_data() {
    trinas prepare | tee /tmp/out
    grep -qx "Recommended: trinas prepare $1" /tmp/out
    trinas prepare "$1" --dry-run | tee /tmp/out
    grep -q 'systemctl mask trinas-memory' /tmp/out
    [[ $1 = /dev/* ]] || grep -q "for local guests in $1: .*, then" /tmp/out
    refuses 'add --yes' trinas prepare "$1"
    test ! -e /srv/trinas
    interrupted "$1"
}

create_cluster() {
    says 'trinas init' trinas prepare /dev/nvme0n6 --dir /srv/trinas/log --yes
    kernel_has 1 60
    trinas init --name office --network 192.0.2.0/24 >/tmp/out
    says 'Data: +/srv/trinas,' cat /tmp/out
    says 'LRU off and vm.swappiness = 1' cat /tmp/out
    eventually kernel_has 0 1
}

# seconds_until UNIT: from the boot until it was active.
seconds_until() { echo $(($(systemctl show --value -p ActiveEnterTimestampMonotonic "$1") / 1000000)); }

# Logins and /etc/pve both come after remote-fs.target.
boots_without_disk() {
    eventually systemctl is-active systemd-user-sessions
    echo "logins after $(seconds_until systemd-user-sessions) s; the basic system after $(seconds_until basic.target) s"
    (($(seconds_until systemd-user-sessions) < 90)) # systemd's default timeout
    eventually refuses 'without its data disk' trinas health
    guest 'read -P 1 0 256k'
    rm /etc/modprobe.d/late.conf
    modprobe virtio_blk
    eventually mountpoint /srv/trinas
    mount -a # the log device
}

# waits_unprepared INVITATION: each host has its own /etc/pve, so run.sh passes the invitation on.
waits_unprepared() {
    mkdir -p /etc/pve/priv/trinas
    echo "$1" >"/etc/pve/priv/trinas/$HOSTNAME.json"
    eventually says 'not prepared yet: run trinas prepare' trinas status
}

# invitation NODE: it is replaced whenever another node has joined.
invitation() {
    eventually jq -e ".addresses | length == ${1#n} - 1" "/etc/pve/priv/trinas/$1.json"
    jq -c . "/etc/pve/priv/trinas/$1.json"
}

up_to_date() {
    trinas status --json | jq -e '[.volumes[] | [.replicas[] | select(.state == "UpToDate")] | length == 3] | all' >/dev/null
}

create_volumes() {
    eventually trinas volume create vms --replicas 3
    eventually trinas volume create bulk --replicas 3 --pool hdd
}

# guest COMMAND: runs a command of qemu-io on this host's disk in each volume.
guest() {
    local volume image=images/10${HOSTNAME#n}/vm-10${HOSTNAME#n}-disk-0.raw
    for volume in ${VOLUMES:-vms bulk}; do
        eventually trinas image activate "$volume" "$image"
        qemu-io -f raw -c "$1" "nbd+unix:///$volume/$image?socket=/run/trinas-nbd.sock" >/tmp/out || { cat /tmp/out; return 1; }
    done
}

first_write() {
    truncate -s 1G /tmp/empty
    for volume in vms bulk; do
        trinas image import $volume "images/10${HOSTNAME#n}/vm-10${HOSTNAME#n}-disk-0.raw" /tmp/empty >/dev/null
    done
    guest 'write -P 1 0 256k'
}

write_again() {
    eventually up_to_date
    guest 'read -P 1 0 256k'
    guest 'write -P 2 1M 256k'
    guest 'read -P 2 1M 256k'
}

# has_settings: trinas check finds nothing about the file systems, their mounts and their datasets.
check_accepts_storage() {
    { trinas check --json || true; } | jq -r '.checks[] | select(.level != "ok") | "\(.check): \(.text)"' >/tmp/out &&
        refuses '^$' grep -E '^(zfs|file ?system|unit|data|memory):|NFS server|discard|reserved|dataset' /tmp/out
}

has_settings() {
    eventually check_accepts_storage # on a busy machine, zfs may exceed a check's 4 s
    kernel_has 0 "$([ "$HOSTNAME" = n3 ] && echo 60 || echo 1)"
    case $HOSTNAME in
    n1) says '^Reserved block count: +0$' dumpe2fs -h /dev/vda ;;
    n2) says discard findmnt /srv/trinas ;;
    n3) says rpool/trinas/log findmnt /srv/trinas/log ;;
    esac
}

lvm_refusals() {
    refuses 'contains /dev/nvme0n2p1' trinas prepare /dev/nvme0n2 --yes --pool x
    refuses 'partition type' trinas prepare /dev/nvme0n2p2 --yes --pool x
    refuses 'logical volume' trinas prepare /dev/pve/root --yes --pool x
    refuses 'only .* free' trinas prepare pve/data --size 1T --yes --pool x
    refuses 'exists in pve/data' trinas prepare pve --yes
    refuses 'lvextend --resizefs' trinas prepare pve/data --size 10G --yes
    says resized lvextend --resizefs --size 10G pve/trinas
    says '"changed": false' trinas prepare pve/data --size 10G --json
    lvcreate -qq -L 8M -n trinas-x pve
    refuses 'not from trinas prepare' trinas prepare pve --yes --pool x
    lvremove -qq --yes pve/trinas-x
}

# thin_space: the agent sees from its sandbox that a neighbour has filled the thin pool, and the advice works.
thin_space() {
    local free
    free=$(lvs --noheadings --units m --nosuffix -o lv_size,data_percent pve/data | awk '{ print int($1 * (100 - $2) / 100) }')
    lvchange -qq --zero n pve/data
    lvcreate -qq -V 12G -n vm-100-disk-0 pve/data 2>/dev/null
    qemu-img bench -f raw -t none -w -s 4k -S 1M -c $((free - 300)) /dev/pve/vm-100-disk-0 >/dev/null # one write for each chunk
    eventually refuses 'thin-pool-full' trinas health --json
    eventually says '^default +n2 +full' trinas pool list
    guest 'write -P 3 2M 256k'
    says '^rw,' findmnt -no options /srv/trinas
    sh -c "$({ trinas health || true; } | grep -om 1 'lvextend -L [^ ]* pve/data')" >/dev/null 2>&1
    eventually says '^default +n2 +available' trinas pool list
    lvremove -qq --yes pve/vm-100-disk-0
}

# zfs_space: neither the host nor the guests can take the other's space.
zfs_space() {
    local ours theirs
    ours=$(zfs get -Hpo value available rpool/trinas)
    theirs=$(zfs get -Hpo value available rpool/var-lib-vz)
    zfs set "refreservation=$((theirs - (8 << 20)))" rpool/var-lib-vz
    (($(zfs get -Hpo value available rpool/trinas) > ours - (256 << 20)))
    guest 'write -P 3 2M 256k'
    zfs set refreservation=none rpool/var-lib-vz
    refuses 'out of space' zfs create -u -o "reservation=$((ours + (512 << 20)))" rpool/trinas/more
    zfs create -s -V 8G rpool/data/vm-100-disk-0
    udevadm settle
    refuses 'not on a local disk' trinas prepare /dev/zvol/rpool/data/vm-100-disk-0 --yes --pool x
    eventually zfs destroy rpool/data/vm-100-disk-0
}

# replace_disks follows docs/replace-disk.md.
replace_disks() {
    refuses 'umount --lazy' trinas prepare /dev/nvme0n4 --yes
    systemctl stop trinas.socket trinas.service
    umount -R /srv/trinas
    sed -i '\,/srv/trinas/log,d' /etc/fstab # the new disk takes the log too
    systemctl start trinas
    says 'Next: trinas node rebuild' trinas prepare /dev/nvme0n4 --yes
    eventually trinas node rebuild
    eventually up_to_date
    umount --lazy /srv/trinas-hdd
    says 'Next: trinas pool rebuild hdd' trinas prepare /dev/nvme0n5 --pool hdd --yes
    eventually trinas pool rebuild hdd
}

# reinstall SOURCE POOL-SOURCE: the host forgets trinas, and continues from its disks as docs/nodes.md says.
reinstall() {
    systemctl stop trinas.socket trinas.service
    umount -R /srv/trinas /srv/trinas-hdd
    : >/etc/fstab
    rm -rf /var/lib/trinas-state /etc/pve/priv/trinas
    systemctl daemon-reload
    systemctl start trinas
    says 'Next: trinas node resume' trinas prepare "$1" --yes
    says 'Next: trinas node resume' trinas prepare "$2" --pool hdd --yes
    trinas node resume
}
