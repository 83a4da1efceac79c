. ./checks.sh
megabytes=2048 files=3000
M=/mnt/own     # the volume, through this node's own agent
D=/mnt/disk    # this node's disk
log() { tail -n "$1" /guest/agent.log | sed 's/^/agent: /'; }
seconds() { echo "$(((${EPOCHREALTIME/[.,]/} - $1) / 100000))" | sed 's/.$/.&/'; }

mkdir $M
become_node $D
mount_volume 127.0.0.1 $M || exit 1

# What protects the agent. PF_MEMALLOC_NOIO and PF_LOCAL_THROTTLE make an I/O flusher (prctl(2)); field 9
# of proc_pid_stat(5) holds a thread's flags.
unflagged=0
for stat in /proc/$pid/task/*/stat; do
    read -r -a field <$stat
    [ $((field[8] & 0x180000)) = $((0x180000)) ] || unflagged=$((unflagged + 1))
done
is "every thread is an I/O flusher" $unflagged 0
is "OOM score" "$(cat /proc/$pid/oom_score_adj)" -900

/guest/pressure tree /tmp/tree $files || exit 1
tar -C /tmp/tree -cf $D/tree.tar . || exit 1
(cd /tmp/tree && find . -type f -print0 | sort -z | xargs -0 sha256sum) >$D/sums
rm -r /tmp/tree
echo 0 >/proc/sys/vm/oom_dump_tasks # else the kernel's log overflows
dmesg -C
mkfifo $D/never

# watch_network: reopens the network device if it receives nothing, although the other nodes send heartbeats.
# User-mode Linux's driver stops once it gets no memory for a packet: vector_legacy_rx then reads into a
# buffer that was never allocated, and takes that error for a broken device.
watch_network() {
    local packets before=
    while :; do
        read -r -t 5 <>$D/never
        read -r packets </sys/class/net/vec0/statistics/rx_packets
        if [ "$packets" = "$before" ]; then
            echo "= vec0 has received nothing for 5 s: reopening it"
            ip link set vec0 down && ip link set vec0 up
        fi
        before=$packets
    done
}
watch_network &

# sample: says how memory stands, in MiB, without a process of its own.
sample() {
    local key value _ text=
    while read -r key value _; do
        case $key in MemFree: | MemAvailable: | Dirty: | Writeback: | AnonPages:) text+="$key $((value >> 10)) " ;; esac
    done </proc/meminfo
    while read -r key value _; do
        case $key in VmRSS: | VmHWM:) text+="agent $key $((value >> 10)) " ;; esac
    done </proc/$pid/status
    echo "$text"
}

# peak: how much memory the agent has held at most since forget_peak, in MiB (proc_pid_status(5)).
peak() { awk '/^VmHWM:/ { print int($2 / 1024) }' /proc/$pid/status; }
forget_peak() { echo 5 >/proc/$pid/clear_refs; }
# most: memory.limit, which is 64 MiB on so small a machine, 16 that Go does not count, and the locked program.
most=$((64 + 16 + $(awk '/^VmLck:/ { print int($2 / 1024) }' /proc/$pid/status)))

# major_faults: how often the agent has waited for a page from a disk (field 12 of proc_pid_stat(5)).
major_faults() { awk '{ print $12 }' /proc/$pid/stat; }
# The program has about 8,000 pages, and the kernel reads many at a time. An agent that loses them again and
# again has over 20,000 faults within a minute.
most_faults=1000

# hogs: one after the other, six at most; each ends by the OOM killer (status 137).
hogs() {
    local i
    for i in 1 2 3 4 5 6; do
        [ ! -e $D/calm ] || return
        /guest/pressure hog 24 4
        echo $?
    done
}

# press NODE: everything at once, with the volume's primary on that node.
press() {
    local name="primary on $1" F=$M/$1 begun hogs dd tar
    ok "$name" trinas volume primary "$VOLUME" "$1"
    mkdir $F
    rm -f $D/calm
    forget_peak
    begun=${EPOCHREALTIME/[.,]/}
    hogs >$D/hogs.log 2>&1 &
    hogs=$!
    (set -o pipefail; /guest/pressure stream 7 $((megabytes << 20)) | dd of=$F/large bs=1M iflag=fullblock conv=fsync) 2>$D/dd.log &
    dd=$!
    (tar -C $F -xf $D/tree.tar; status=$?; echo "tar, $name: $(seconds $begun) s"; exit $status) &
    tar=$!
    while [ -e /proc/$dd ] || [ -e /proc/$tar ]; do
        read -r -t 5 <>$D/never # as sleep, but no program has to be read for it
        [ -e /proc/$pid/exe ] || { echo "not ok the agent has exited, $name: $(log 3 | tr '\n' ' ')"; exit 1; } # nothing restarts it here
        sample
    done
    wait $dd
    is "dd, $name" $? 0
    echo "= $name: $(seconds $begun) s in all; agent at most $(peak) MiB, $(major_faults) major faults; dd: $(tail -n 1 $D/dd.log)"
    wait $tar
    is "tar, $name" $? 0
    touch $D/calm
    wait $hogs
    echo "$(grep -c -x 137 $D/hogs.log) hogs killed"
    ok "memory ran out, $name" grep -q -x 137 $D/hogs.log
    ok "the agent's memory, $name" [ $(peak) -le $most ]
    ok "the program stayed in memory, $name" [ "$(major_faults)" -le $most_faults ]
    dmesg -c >>$D/dmesg
    # Without memory, the writer of the log can stall for log.stuck_after. The node is then diskless for a while.
    ok "this node's replica is current, $name" trinas node ok-to-stop n2 --wait
    echo "= $name: diskless $(grep -c event=node-diskless /guest/agent.log) times so far"
}
press n3
press n1
is "the agent runs, and was never another process" "$(readlink /proc/$pid/exe)" $agent
is "the kernel killed nothing but hogs" "$(grep 'Killed process' $D/dmesg | grep -v '(pressure)')" ""
log 15

# What arrived, read from the servers anew: here, and through another node.
umount $M
mount_volume 127.0.0.1 $M || exit 1
mount_volume "$NODE2" /mnt/other || exit 1
for primary in n3 n1; do
    for mount in $M /mnt/other; do
        ok "large file of $primary, ${mount#/mnt/}" cmp $mount/$primary/large <(/guest/pressure stream 7 $((megabytes << 20)))
        ok "tree of $primary, ${mount#/mnt/}" sh -c "cd $mount/$primary && sha256sum --status -c $D/sums"
    done
done
umount $M /mnt/other
exit $failed
