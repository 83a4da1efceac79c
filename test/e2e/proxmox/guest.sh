# proxmox: the storage plugin under Proxmox's order of calls
#
# Proxmox VE does not pair activations with deactivations. The guest is the node n3, with a real mount, loop devices and QEMU.
# plugin/t/proxmox.pl makes the calls of Proxmox's commands. Expected: no guest loses its disk to what is done to another, no
# rollback ends half done, and no write arrives after one.
# shellcheck shell=bash disable=SC2154,SC2317 # checks.sh sets the variables, and its ok calls the functions
. ./checks.sh
M=/mnt/vms
become_node /mnt/disk
mount_volume 127.0.0.1 $M || exit 1
mkdir -p /tmp/qemu-server /tmp/nodes/n3/qemu-server
pve() { TRINAS_SOCKET=$socket TRINAS_MOUNT=$M perl plugin/t/proxmox.pl "$@"; }
new() { for disk; do mkdir -p "$M/images/${disk%/*}" && truncate -s 8M "$M/images/$disk"; done; }
active() { trinas image list "$VOLUME" | awk -v path="images/$1" '$1 == path { print $(NF - 1) }'; }
# holds DISK BYTE: what the volume has at the disk's start, past this kernel's cache.
holds() { qemu-io -r -f raw -c "read -q -P $2 0 4k" "nbd+unix:///$VOLUME/images/$1?socket=/run/trinas-nbd.sock"; }
says() { local words=$1; shift; ! "$@" >/tmp/refusal 2>&1 && cat /tmp/refusal && grep -q "$words" /tmp/refusal && ! grep -q locked /tmp/refusal; }
soon_inactive() { for _ in $(seq 300); do [ "$(active "$1")" = - ] && return; sleep 0.1; done; false; }

# One guest has detached a disk that another one runs on.
a=160/vm-160-disk-0.raw
new $a
for way in nbd file; do
    export DISKS=$way
    ok "$way: start" pve start 161 $a
    ok "$way: the other guest's backup ends" pve deactivate $a
    is "$way: the disk stays active" "$(active $a)" n3
    pve io 161 d0 "write -q -P 1 0 4k"
    ok "$way: and is written" holds $a 1
    ok "$way: stop" pve stop 161 $a
    ok "$way: inactive" soon_inactive $a
    dd if=/dev/zero of=$M/images/$a bs=4k count=1 conv=notrunc,fsync status=none
done
unset DISKS

# Its name carries another guest's number.
pve start 161 $a
is "resize of another's disk" "$(pve resize 161 d0 $a $((16 << 20)))" $((16 << 20))

# It is neither removed nor rolled back under its guest.
pve snapshot s1 $a
ok "removal is refused" says "open in VM 161 on node n3" pve free $a
ok "also through the mount" says "Operation not permitted" rm $M/images/$a
ok "and that of the volume" says "images/$a on n3" trinas volume delete "$VOLUME" --yes
echo "scsi0: vms:$a" >/tmp/nodes/n3/qemu-server/161.conf
ok "the other guest's rollback is refused before it begins" says "open in VM 161" pve rollback 160 s1 $a
pve stop 161 $a

# A clone has left the second disk active on the node that the guest came from.
b=150/vm-150-disk-0.raw c=150/vm-150-disk-1.raw
new $b $c
ask trinas n1 image activate "$VOLUME" images/$c >/dev/null
printf '[s1]\n' >/tmp/nodes/n3/qemu-server/150.conf
pve start 150 $b $c
pve snapshot s1 $b $c
for node in d0 d1; do pve io 150 $node "write -q -P 2 0 4k"; done
ok "the guest has written" holds $c 2
ok "rollback past a stale activation" pve rollback 150 s1 $b $c
ok "the first disk is back" holds $b 0
ok "the second disk is back" holds $c 0
is "neither is active" "$(active $b) $(active $c)" "- -"

# A live import opens its source without activating it.
ok "live import" pve import 172 $b $c
pve stop 172 $b
is "no false alarm" "$(grep -c image-fenced /guest/agent.log)" 0

# last_write BYTE: a container stops, and its loop device leaves a write in this kernel's cache.
ct=200/vm-200-disk-0.raw
last_write() {
    local loop
    loop=$(losetup -f --show $M/images/$ct)
    head -c 4k /dev/zero | tr '\0' "\\$1" | dd of="$loop" bs=4k iflag=fullblock conv=notrunc status=none
    losetup -d "$loop"
}
# cached_write BYTE: last_write to an empty disk, repeated if the kernel happens to write its cache back at once.
cached_write() {
    for _ in 1 2 3 4 5; do
        last_write "$1"
        holds "$ct" 0 && return
        holds "$ct" "$1" || return
        last_write 0
        sync
    done
    false
}
echo 360000 >/proc/sys/vm/dirty_expire_centisecs
new $ct
pve activate $ct
ok "a stopped container's last write is not on the volume" cached_write 3
ok "until it is deactivated" pve deactivate $ct
ok "then it is" holds $ct 3
last_write 4
pve snapshot s1 $ct
ok "a snapshot has it too" holds $ct 4
last_write 5
ok "rollback" pve rollback 200 s1 $ct
sync
ok "nothing lands after it" holds $ct 4

# The name of an image that was removed by mistake is used again.
rm $M/images/$ct
new $ct
ok "Proxmox deletes no snapshot of the former image" pve delsnapshot s1 $ct
ok "which can be cloned" trinas image clone "$VOLUME" images/$ct images/200/back.raw --snapshot s1
ok "with its bytes" holds 200/back.raw 4
ok "and deleted" trinas image delete-snapshot "$VOLUME" s1 images/$ct

# swtpm_setup replaces the file of an empty TPM, unless the plugin prevents that.
tpm=110/vm-110-disk-1.raw
mkdir $M/images/110
truncate -s 4M $M/images/$tpm /tmp/empty
pve snapshot empty $tpm
ok "a TPM's first start" pve start-tpm 110 $tpm
is "its state stays active" "$(active $tpm)" n3
pve stop-tpm 110 $tpm
pve snapshot used $tpm
cp $M/images/$tpm /tmp/used
ok "rollback to before that start" pve rollback 110 empty $tpm
ok "the TPM is empty" cmp /tmp/empty $M/images/$tpm
pve rollback 110 used $tpm
ok "the later snapshot has its state" cmp /tmp/used $M/images/$tpm
is "which the next start keeps" "$(pve start-tpm 110 $tpm 2>&1)" "Not overwriting existing state file."
pve stop-tpm 110 $tpm
is "no copy of it is left" "$(find /run -name 'trinas-tpm.*')" ""

# Up to release 0.6.0, the plugin did not prevent it.
pve rollback 110 empty $tpm
swtpm_setup --tpm2 --tpmstate file://$M/images/$tpm >/dev/null
pve snapshot replaced $tpm
cp $M/images/$tpm /tmp/replaced
rolls_back() { pve rollback 110 "$1" "$tpm" && cmp "/tmp/$1" "$M/images/$tpm"; }
for snap in used empty replaced; do ok "a replaced TPM rolls back to $snap" rolls_back $snap; done
ok "a full clone reads its earlier snapshot" cmp /tmp/used "$(pve path used $tpm)"
pve delsnapshot used $tpm
ok "which Proxmox can delete" says "has no snapshot" pve rollback 110 used $tpm
truncate -s 8M $M/images/$tpm
ok "a larger disk inherits none" says "has no snapshot" pve rollback 110 empty $tpm

is "a template is made without a word" "$(pve template $ct 2>&1)" ""
said=$(pve free ${ct/vm-/base-} 2>&1)
is "and removed" "${said%% until *}" "vms:${ct/vm-/base-} is in the trash"

# Scripts and Kubernetes use block names.
export MODE=block
disk=vm-300-disk-1 pvc=vm-9999-pvc-0a1b
is "block names: allocation" "$(pve alloc 300 vm-300-disk-0 + alloc 300 + alloc 9999 $pvc | xargs)" "vm-300-disk-0 $disk $pvc"
{ printf '\0\20\0\0\0\0\0\0'; head -c 4k /dev/zero | tr '\0' '\6'; } >/tmp/stream
is "import" "$(pve receive vm-300-disk-2 </tmp/stream)" vms:vm-300-disk-2
ok "with the stream's bytes" holds 300/vm-300-disk-2.raw 6
ok "start and hot-plug" pve start 300 $disk + plug 300 1 $pvc + io 300 d1 "write -q -P 7 0 4k"
ok "the plugged disk is written" holds 9999/$pvc.raw 7
is "and resized" "$(pve resize 300 d1 $pvc $((16 << 20)))" $((16 << 20))
ok "but not removed" says "open in VM 300" pve free $pvc
ok "unplugging, snapshot and rollback" pve unplug 300 1 + io 300 d0 "write -q -P 8 0 4k" + snapshot s1 $disk \
    + io 300 d0 "write -q -P 9 0 4k" + rollback 300 s1 $disk
said=$(pve clone $disk 301 s1 + delsnapshot s1 $disk + template $disk + clone base-300-disk-1 301 + reassign vm-301-disk-1 302)
is "clones, template and reassignment" "$(xargs <<<"$said")" "vm-301-disk-0 vm-301-disk-1 vms:vm-302-disk-0"
ok "the reassigned clone has the snapshot's bytes" holds 302/vm-302-disk-0.raw 8
said=$(pve free $pvc + free vm-300-disk-2 + list 9999 + list 300 | grep -v "in the trash")
is "removal and listing" "$(xargs <<<"$said")" "vms:base-300-disk-1 vms:vm-300-disk-0"
umount $M
exit "$failed"
