# nbd: Linux' own NBD client has an image as its disk
#
# The guest is a node, and connects to its agent's socket. Expected: requests of any length that Linux makes are served, ext4 is whole
# after the primary was killed, fstrim gives room back, and NFS shows the same bytes.
. ./checks.sh
M=/mnt/volume F=/mnt/image
mkdir $F
become_node /mnt/disk
mount_volume 127.0.0.1 $M || exit 1
truncate -s 256M $M/disk.raw
blocks() { stat -c %b $M/disk.raw; }
connect() { nbd-client -unix /run/trinas-nbd.sock /dev/nbd0 -name "$1" -timeout 300; }

ok "an unknown export is refused" not connect $VOLUME/none
ok "activate" trinas image activate $VOLUME disk.raw
ok "connect" connect $VOLUME/disk.raw
is "size" "$(blockdev --getsize64 /dev/nbd0)" $((256 << 20))

head -c 16M /dev/urandom >/tmp/bytes
echo 4096 >/sys/block/nbd0/queue/max_sectors_kb # it asks for no limit, and its own one differs by version
ok "long writes" dd if=/tmp/bytes of=/dev/nbd0 bs=8M oflag=direct
ok "long reads" cmp /tmp/bytes <(dd if=/dev/nbd0 bs=8M count=2 iflag=direct status=none)

ok "mkfs.ext4" mkfs.ext4 -q /dev/nbd0
ok "mount" mount /dev/nbd0 $F
ask primary n1 >/dev/null
cp /tmp/bytes $F/deleted
sync -f $F &
ask kill n1 >/dev/null
ok "writes outlive the primary" dd if=/tmp/bytes of=$F/kept bs=1M conv=fsync
ask start n1 >/dev/null
full=$(blocks)
rm $F/deleted
sync -f $F
ok "fstrim" fstrim $F
ok "it gives the room back" [ $((full - $(blocks))) -ge $((15 << 11)) ]
ok "umount" umount $F
ok "e2fsck" e2fsck -fn /dev/nbd0
ok "mount again" mount -o ro /dev/nbd0 $F
ok "the file is whole" cmp /tmp/bytes $F/kept
umount $F
dd if=/dev/nbd0 of=/tmp/start bs=1M count=48 iflag=direct status=none
is "the kernel has seen no error" "$(kernel_errors)" ""
ok "disconnect" nbd-client -d /dev/nbd0
ok "NFS shows the same bytes" cmp <(dd if=$M/disk.raw bs=1M count=48 status=none) /tmp/start
umount $M
exit $failed
