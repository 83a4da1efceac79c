# clock: a node's clock was a day ahead, and is right again
#
# What is written after the correction must have the time as its mtime, or rsync and incremental
# backups pass it over; and other nodes' caches must see each write, though ctime stays in the future.
#
# The guest is the third node. As the primary it writes with its clock a day ahead; then the clock is
# put right, and one block is written again and again, with this node and with n1 as the primary, and
# looked at through n2.
. ./checks.sh
M=/mnt/own OTHER=/mnt/other # the volume, through this node's agent and through n2
become_node /mnt/disk
mount_volume 127.0.0.1 $M || exit 1
mount_volume "$NODE2" $OTHER || exit 1

# lead NODE: hands the volume over, as soon as that node has all.
lead() { for _ in $(seq 60); do trinas volume primary "$VOLUME" "$1" && return; sleep 1; done; return 1; }
# off FILE: seconds between its mtime and the time, as a backup sees it on another node.
off() { echo $(($(date +%s) - $(stat -c %Y $OTHER/"$1"))) | tr -d -; }
# changed TEXT: writes it over the disk's, which is as long, as a guest does, and tells whether n2's kernel sees it at once.
changed() { echo "$1" 1<>$M/disk && [ "$(cat $OTHER/disk)" = "$1" ]; }
# each_seen: the same twenty times, with the clock at rest as far as ctime goes: it is in the future.
each_seen() { for i in $(seq 10 29); do changed "text $i" || return; done; }

echo "text 00" >$M/disk
# ahead: a write that this node has given its time, which is a day ahead. On a busy machine the primary may go elsewhere.
ahead() { for _ in $(seq 60); do lead n3 && changed "text 01" && [ "$(off disk)" -le 60 ] && mkdir -p $M/folder && return; done; return 1; }
date -s "+1 day"
ok "a write while the clock is a day ahead" ahead
date -s "-1 day"
ok "has a time that is still to come" [ "$(off disk)" -gt 80000 ]
for primary in n3 n1; do
    ok "primary $primary, clock right" lead $primary
    sleep 10 # until the agents have told each other what they are
    ok "primary $primary: a write" changed "text 02"
    ok "primary $primary: has the time" [ "$(off disk)" -le 60 ]
    before=$(stat -c %Y $OTHER/disk)
    sleep 2
    ok "primary $primary: another write" changed "text 03"
    ok "primary $primary: an incremental backup takes it" [ "$(stat -c %Y $OTHER/disk)" -gt "$before" ]
    touch $M/folder/$primary
    ok "primary $primary: the time of a folder" [ "$(off folder)" -le 60 ]
    ok "primary $primary: each write is seen on another node" each_seen
done
umount $M $OTHER
is "kernel log" "$(kernel_errors)" ""
exit $failed
