# shellcheck shell=bash
# These steps give n3's spare SSD to several owners in turn. It is larger than rpool.
spare=/dev/nvme0n3
guest_config=/etc/pve/nodes/n3/qemu-server/100.conf

# lists PATTERN...: the output of trinas prepare has them all.
lists() {
    local pattern
    udevadm settle
    trinas prepare >/tmp/list
    for pattern; do says "$pattern" cat /tmp/list; done
}

# follow BEFORE: runs the command that the last list has between these words and the next comma.
follow() {
    sh -exc "$(grep -oP "$1 \K.*?(?=, and)" /tmp/list)" >/dev/null
    udevadm settle
}

clear_spare() {
    blkdiscard -f $spare 2>/dev/null
    blockdev --rereadpt $spare
    udevadm settle
}

guest_disk() {
    printf 'label: gpt\n,1G\n,\n' | sfdisk -q $spare
    udevadm settle
    vgcreate -qq ubuntu-vg ${spare}p2
    lvcreate -qq -L 8G -n ubuntu-lv ubuntu-vg
    echo "scsi0: $(find -L /dev/disk/by-id -samefile $spare | tail -n 1),size=100G" >$guest_config
    lists 'ubuntu-vg .*unusable: guest 100' '^Recommended: trinas prepare rpool'
    refuses 'guest 100' trinas prepare ubuntu-vg --yes
    echo "hostpci0: $(cut -c 6-10 /sys/class/nvme/nvme0/address),pcie=1" >$guest_config
    lists 'ubuntu-vg .*guest 100 has the controller' 'rpool .*guest 100 has the controller'
    rm $guest_config
}

# The guest's disk is now a used one, whose volume group is active.
used_disk() {
    dd if=/dev/urandom of=$spare bs=4k seek=100 count=1 conv=fsync status=none
    lists 'ubuntu-vg .*not recommended' 'To leave it as it is: trinas prepare rpool'
    follow 'erase it with'
    lists "$spare .*not recommended: it has data"
    says "This erases everything on $spare" trinas prepare $spare --dry-run
    clear_spare
}

unpartitioned_space() {
    printf 'label: gpt\n,1G\n' | sfdisk -q $spare
    udevadm settle
    zpool create system ${spare}p1
    lists '99 GiB without a partition'
    follow 'that space, run'
    lists "^Recommended: trinas prepare ${spare}p2"
    zpool destroy system
    clear_spare
}

# The SAN is this host's own kernel.
san_disk() {
    local setting target=/sys/kernel/config/nvmet
    modprobe -a nvmet-tcp nvme-tcp
    mkdir -p $target/{subsystems/san/namespaces/1,ports/1}
    for setting in subsystems/san/{attr_allow_any_host=1,namespaces/1/{device_path=$spare,enable=1}} \
        ports/1/addr_{trtype=tcp,adrfam=ipv4,traddr=127.0.0.1,trsvcid=4420}; do
        printf %s "${setting#*=}" >"$target/${setting%=*}"
    done
    ln -s $target/subsystems/san $target/ports/1/subsystems/san
    echo transport=tcp,traddr=127.0.0.1,trsvcid=4420,nqn=san >/dev/nvme-fabrics
    eventually test -b /dev/nvme1n1
    refuses 'not on a local disk' trinas prepare /dev/nvme1n1 --yes
    zpool create san /dev/nvme1n1
    lists '^san .*unusable: it is not on a local disk'
    zpool destroy san
    echo 1 >/sys/class/nvme/nvme1/delete_controller
    echo 0 >$target/subsystems/san/namespaces/1/enable
    clear_spare
}

has_zfs_labels() { dd if=$spare bs=1M skip=102399 iflag=direct status=none | grep -ac pool_guid; }

# A disk that release 0.7.0 has prepared gets a line that works. This release leaves no labels.
former_zfs_disk() {
    local line
    mkdir /srv/old
    zpool create old "$(losetup --show -f $spare)" # without partitions, its labels are at the disk's end
    zpool export old
    losetup -D
    echo 0 >"/sys/block/${spare#/dev/}/queue/discard_max_bytes"
    dd if=/dev/zero of=$spare bs=1M count=1 conv=fsync status=none
    mkfs.ext4 -q -F -N 1000 -J size=4 $spare
    has_zfs_labels
    cp /etc/fstab /tmp/fstab
    echo "UUID=$(dumpe2fs -h $spare 2>&1 | grep -oP 'UUID: +\K.*') /srv/old ext4 nofail" >>/etc/fstab
    printf 'data_dir = "/srv/old"\n[control]\nsocket = "/run/none"\n' >/tmp/old.toml
    line=$({ trinas check --config /tmp/old.toml --socket /run/none || true; } | grep -oP 'mount -a: \K/dev/disk/by-id/.*')
    echo "$line" >/etc/fstab
    mount -a 2>/dev/null
    umount /srv/old
    cp /tmp/fstab /etc/fstab
    wipefs -q --all $spare
    has_zfs_labels
    printf '[defaults]\nlazy_journal_init = true\n[fs_types]\next4 = {\nfeatures = extent,uninit_bg\n}\n' >/tmp/mke2fs.conf # for speed
    MKE2FS_CONFIG=/tmp/mke2fs.conf says erases trinas prepare $spare --pool old --dir /srv/old --yes
    refuses '^0$' has_zfs_labels
    umount /srv/old
    rmdir /srv/old
    cp /tmp/fstab /etc/fstab
    echo "scsi0: $spare" >$guest_config # so that it is not offered again
}
