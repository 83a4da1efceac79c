# outage: a node is cut off for more than a minute, and no block goes back
#
# After 60 s without an answer Linux sends a request again, while the first one still waits at the
# gateway. If both were carried out, the older could undo what the client has written since.
#
# 600 blocks, more than the gateway has room for, are written past the page cache over one connection,
# and a file is removed, while the node's cable is out for 75 s. Each block is written twice more as
# soon as it is answered.
#
# Expected: the kernel has sent WRITEs and the REMOVE more than once, no program has an error, and
# each block has what was written last.
. ./checks.sh
blocks=600

# again CALL: whether this kernel has sent some calls of that name more than once (mountstats: operations that have ended, and how often
# they were sent).
again() { awk -v call="$1:" '$1 == call && $3 > $2 { print "yes" }' /proc/self/mountstats; }
written() { for _ in $(seq $blocks); do printf "%-4096s" ""; done | tr ' ' 3; }

# One connection, as many have it; names stay known, so that the REMOVE itself is what waits.
mount_volume 127.0.0.1 /mnt nconnect=1,lookupcache=all,actimeo=600 || exit 1
ok "files" sh -c "head -c $((blocks * 4096)) /dev/zero >/mnt/disk && : >/mnt/gone && sync"
python3 blocks.py /mnt $blocks >/tmp/ready 2>/tmp/wrong &
writers=$!
until [ -s /tmp/ready ]; do kill -0 $writers || exit 1; sleep 0.1; done
is "cut off" "$(ask cut n1)" ok
touch /tmp/go
sleep 75 # after 60 s they are sent again; those that are told to come back later then do so 5 s later
is "healed" "$(ask heal n1)" ok
wait $writers
is "no program has an error" "$? $(cat /tmp/wrong)" "0 "
is "WRITEs were sent again" "$(again WRITE)" yes
is "REMOVE was sent again" "$(again REMOVE)" yes
mount_volume "$NODE2" /other || exit 1
ok "each block has what was written last" cmp /other/disk <(written)
ok "what was removed is gone" not test -e /other/gone
is "kernel log" "$(kernel_errors)" ""
exit $failed
