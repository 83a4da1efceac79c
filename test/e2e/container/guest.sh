# container: pct fstrim gives back the room of what a container has deleted
#
# The guest is a node. A disk is mounted as Proxmox mounts a container's, and trimmed by the fstrim that the plugin gives pct
# (fstrim.sh), while files are written to it. Expected: most of what was deleted is free on all nodes, and no file has changed.
. ./checks.sh
M="/mnt/the volume" C=/mnt/container
mkdir $C /tmp/pct /tmp/bin
become_node /mnt/disk
mount_volume 127.0.0.1 "$M" || exit 1
install fstrim.sh /tmp/pct/fstrim
printf '#!/bin/sh\nexec %s --socket %s "$@"\n' $agent $socket >/tmp/bin/trinas
chmod +x /tmp/bin/trinas
pct_fstrim() { PATH=/tmp/pct:/tmp/bin:$PATH fstrim -v "$@"; }
used() { ask trinas "$1" volume list --json | sed -n 's/.*"used_bytes": \([0-9]*\).*/\1/p' | head -n 1; }
sums() { (cd $C && find . -type f -print0 | sort -z | xargs -0 md5sum); }

I=$M/images/100/vm-100-disk-0.raw
mkdir -p "${I%/*}"
truncate -s 1G "$I"
ok "mkfs.ext4" mkfs.ext4 -q -E lazy_itable_init=1,lazy_journal_init=1 "$I"
ok "mount" mount -o loop,noinit_itable,commit=600 "$I" $C # however slow the machine: no commit comes between
for i in $(seq 16); do
    head -c 1M /dev/urandom >$C/kept$i
    head -c 3M /dev/urandom >$C/deleted$i
    sync -f $C
done
rm $C/deleted*
sync -f $C
sums >/tmp/sums
full=$(used n1) free=$(stat -f -c %a $C)
ok "fstrim itself cannot" not fstrim $C

began=$SECONDS
ok "pct fstrim" pct_fstrim $C
echo "= $(cat /tmp/said) It took $((SECONDS - began)) s."
for node in n1 n2; do
    back=$(((full - $(used $node)) >> 20))
    ok "$node has the room back" [ $back -ge 42 ]
done
echo "= $back of 48 MiB came back"
sync -f $C
is "the container has its free blocks again" "$(stat -f -c %a $C)" "$free"
ok "a second time there is less than a MiB to do" [ "$(trinas image trim $C --json | sed -n 's/.*"trimmed_bytes": //p')" -lt $((1 << 20)) ]

head -c 1M /dev/urandom >/tmp/new
head -c 32M /dev/urandom >$C/deleted
sync -f $C
rm $C/deleted
pct_fstrim $C >/tmp/beside 2>&1 &
trimming=$! written=0
while [ $written = 0 ] || { kill -0 $trimming 2>/dev/null && [ $written -lt 40 ]; }; do
    written=$((written + 1))
    dd if=/tmp/new of=$C/new$written bs=1M conv=fsync status=none || echo "not ok a write beside it"
    echo "$(md5sum </tmp/new | cut -c -32)  ./new$written" >>/tmp/sums
done
ok "pct fstrim beside a writer" wait $trimming

is "a disk elsewhere is refused" "$(trinas image trim /mnt/disk 2>&1)" \
    "trinas: trim /mnt/disk: it is on no loop device, as a container's disk is: use fstrim"
ok "umount" umount $C
ok "e2fsck" e2fsck -fn "$I"
ok "mount again" mount -o loop,ro "$I" $C
ok "all files are as they were written" cmp <(sums | sort) <(sort /tmp/sums)
ok "a disk that is read-only is refused" grep -q 'mounted for writing' <(trinas image trim $C 2>&1)
umount $C "$M"
exit $failed
