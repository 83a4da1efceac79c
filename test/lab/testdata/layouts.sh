#!/bin/bash
# Lays out the disks of TestPointsMount as distributions and admins do. It runs in libguestfs's
# virtual machine, where each disk has the name of its file.
set -eu
[ -d /dev/disk/guestfs ] || exit 1
for link in /dev/disk/guestfs/*; do
    declare "${link##*/}=$(realpath "$link")"
done
# udev would scan the copies below while their originals are in use.
udevadm control --exit
export DM_DISABLE_UDEV=1 MDADM_NO_UDEV=1

put() { # device text [mount options]
    mount -o "${3:-rw}" "$1" /sysroot
    printf %s "$2" >/sysroot/file
    umount /sysroot
}
ext4() { # device text
    mkfs.ext4 -q "$1"
    put "$1" "$2"
}
encrypt() { # device key
    printf %s "$2" | cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 "$1" -
}

# openSUSE: the default subvolume is a snapshot. Its copy has the same UUID.
mkfs.btrfs -q --mixed "${suse:?}"
mount "$suse" /sysroot
btrfs subvolume create /sysroot/@
btrfs subvolume create /sysroot/@/home
printf "in a subvolume" >/sysroot/@/home/file
btrfs subvolume snapshot /sysroot/@ /sysroot/@/snapshot
btrfs subvolume set-default /sysroot/@/snapshot
umount /sysroot
put "$suse" "in the copy of btrfs"
cp "$suse" "${susecopy:?}"
put "$suse" "in btrfs"

# LVM in LUKS, and LUKS with a key that the test does not give.
encrypt "${secret:?}" "open sesame"
encrypt "${locked:?}" "another key"
printf "open sesame" | cryptsetup open --key-file - "$secret" secret
vgcreate -q vault /dev/mapper/secret
lvcreate -q -n home -L 8M vault
ext4 /dev/mapper/vault-home "in LUKS"

# A volume group whose second disk the guest's point lacks.
vgcreate -q data "${half:?}" "${lost:?}"
lvcreate -q -n small -L 8M data "$half"
lvcreate -q -n wide -l 100%FREE data
ext4 /dev/mapper/data-small "in half a group"
mkfs.ext4 -q /dev/mapper/data-wide

# Three volume groups named rl: an old one, its copy, and one with snapshots.
vgcreate -q rl "${old:?}"
lvcreate -q -n root -L 8M rl
ext4 /dev/mapper/rl-root "in the copy of the old system"
vgchange -q -an rl
cp "$old" "${oldcopy:?}"
vgchange -q --devices "$old" -ay rl
put /dev/mapper/rl-root "in the old system"
vgchange -q --devices "$old" -an rl
rl() { "$1" -q --devices "${rocky:?}" --config 'global/thin_check_executable=""' "${@:2}"; }
rl vgcreate rl "${rocky:?}"
rl lvcreate -n root -L 300M rl
mkfs.xfs -q /dev/mapper/rl-root
put /dev/mapper/rl-root "before the upgrade"
rl lvcreate -s -n before -L 100M rl/root
put /dev/mapper/rl-root "after the upgrade"
rl lvcreate -T rl/pool -L 16M -V 8M -n thin
ext4 /dev/mapper/rl-thin "in a thin volume"
rl lvcreate -s -n thinsnap rl/thin

# Swap, and logical partitions with a partitioned RAID 1 and a btrfs on two devices.
printf '%s\n' ,4M,S ,,E ,16M ,16M ,150M ,150M | sfdisk -q "${mixed:?}"
mkswap -q "${mixed}1"
mdadm --create -q /dev/md0 --run --assume-clean --level 1 --raid-devices 2 "${mixed}5" "${mixed}6"
echo , | sfdisk -q /dev/md0
ext4 /dev/md0p1 "in RAID"
mkfs.btrfs -q -d raid0 -m raid1 "${mixed}7" "${mixed}8"
put "${mixed}7" "on two devices" "device=${mixed}8"

# The test cuts this disk short.
printf '%s\n' 'label: gpt' ,8M , | sfdisk -q "${short:?}"
sync
