# caches: what one node changes another one sees at once
#
# Linux' NFS client keeps names, attributes and bytes for up to a minute, while guests' disks are
# renamed, replaced and moved: an old name is another guest's disk, an old size the end of the data.
#
# One kernel mounts the volume through n1 and n2, each with its own caches, by the options that the
# agent gives the plugin. What n2 has used is changed through n1, and used through n2 again: disks
# renamed, swapped, made anew, grown, written beside their guest; and QEMU moves live with qcow2 and
# cache=writeback, without locks, as Proxmox has it.
#
# Without lookupcache=none,actimeo=0 9 or more of the 19 checks fail.
. ./checks.sh

# The same volume through two nodes, as the storage plugin mounts it: what one mount caches the other does
# not know.
A=/mnt/a B=/mnt/b
mkdir $A $B
ok "mount through n1" timeout 20 mount -t nfs -o "$MOUNT_OPTIONS" "$NODE1:/$VOLUME" $A
ok "mount through n2" timeout 20 mount -t nfs -o "$MOUNT_OPTIONS" "$NODE2:/$VOLUME" $B
is "each caches for itself" "$(stat -c %d $A $B | sort -u | wc -l)" 2

# A folder for each case: what is asked of one must not refresh another.
cd $A || exit 1
mkdir snapshot given swapped new removed folder folder/a grown link
for f in snapshot/disk given/disk swapped/1 swapped/2 removed/disk folder/a/disk grown/disk; do echo "old $f" >$f; done
ln -s old link/to
ok "qemu-img create" qemu-img create -q -f qcow2 moved.qcow2 64M

# look: uses everything through n2. The longer its kernel has seen no change, the longer it would ask no more.
look() {
    cat snapshot/disk given/disk swapped/* new/disk removed/disk folder/a/disk grown/disk
    stat snapshot/disk given/disk new/disk grown/disk moved.qcow2
    readlink link/to
    : * # read by this shell itself: another process would ask anew
}
cd $B || exit 1
for _ in $(seq ${QUICK:+3} ${QUICK:-8}); do
    sleep 1
    look >/dev/null 2>&1
done
# A live migration of a guest with cache=writeback, whose image has grown since the target opened it.
ok "live migration, qcow2, cache=writeback" python3 /guest/migrate.py $A/moved.qcow2 $B/moved.qcow2

exec 5<grown/disk
look >/dev/null 2>&1

# Everything changes through n1.
cd $A || exit 1
mv snapshot/disk snapshot/snap && echo new >snapshot/disk # a snapshot that is a file of its own
rm given/disk && echo new >given/disk                     # a name that another guest's disk has now
mv swapped/1 swapped/t && mv swapped/2 swapped/1 && mv swapped/t swapped/2
echo new >new/disk
rm removed/disk
mv folder/a folder/b && mkdir folder/a && echo new >folder/a/disk
echo more >>grown/disk
ln -s new link/t && mv -T link/t link/to
mkdir top

cd $B || exit 1
is "size of a disk that has grown" "$(stat -c %s grown/disk)" 20
is "its end, by who has it open" "$(tail -n 1 <&5)" more
is "snapshot: the disk" "$(cat snapshot/disk)" new
echo written >>snapshot/disk
is "snapshot: as it was, after a write to the disk" "$(cat $A/snapshot/snap)" "old snapshot/disk"
is "snapshot: the write is in the disk" "$(tail -n 1 $A/snapshot/disk)" written
is "a name that was given to another disk" "$(cat given/disk)" new
is "swapped names" "$(cat swapped/1 swapped/2)" $'old swapped/2\nold swapped/1'
is "a new disk" "$(cat new/disk 2>&1)" new
is "a removed disk" "$(cat removed/disk 2>&1)" "cat: removed/disk: No such file or directory"
is "a disk in another folder of that name" "$(cat folder/a/disk)" new
is "a link" "$(readlink link/to)" new
is "a list of names" "$(echo t*)" top

# Written over and over, within a tick of the client's clock too, while somebody reads it.
ok "every write is seen" python3 /guest/rewrite.py $A/rewritten $B/rewritten 300

cd /
exec 5<&-
is "kernel log" "$(kernel_errors)" ""
exit $failed
