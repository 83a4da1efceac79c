# stress: stress-ng's file-system stressors
#
# What works on a local ext4 works over the mount, also while the primary goes again and again. The
# stressors that NFSv3 can carry run in groups, each for 3 s in calm and 12 s with disturbances, with
# --verify. One fails when stress-ng complains, or it leaves a file, or has done nothing, which
# stress-ng calls a success.
#
# Left out, since they show nothing of a server: locks (nolock), xattr (refused, which is checked),
# fiemap, verity, inode-flags. It takes 4 minutes on a quiet machine, up to an hour on a busy one.
. ./checks.sh
M=/mnt/n1
mount_volume "$NODE1" $M || exit 1

# Stressors by what they work on, each with its options (stress-ng(1)). They verify what they do.
names='dentry
dir
dirdeep
dirmany
getdent
link
mknod
rename
symlink'
attributes='access
chdir
chmod
chown
dup
fcntl
fstat
open
touch
utime
handle'
blocks='hdd --hdd-bytes 4M
hdd --hdd-bytes 4M --hdd-opts direct,wr-rnd,rd-rnd
hdd --hdd-bytes 4M --hdd-opts sync,wr-rnd,rd-seq
hdd --hdd-bytes 4M --hdd-opts iovec,fsync,wr-seq,rd-rnd
revio --revio-bytes 4M
seek --seek-size 4M
readahead --readahead-bytes 8M
sync-file --sync-file-bytes 4M
aio'
files='aiol
copy-file --copy-file-bytes 128M
fsize --fsize-ops 4
io
mmap --mmap-file --mmap-bytes 4M
msync --msync-bytes 4M
sendfile
splice
fifo'
# fsize: stress-ng does without fallocate by writing, which ends when the time does, and takes that for a success that must not be: it is
# ended by calls.
# These make many calls before they count the first.
slow='filename
iomix --iomix-bytes 8M'
# What NFSv3 does not carry: refused in a way that the stressor takes for an answer.
refused='fallocate --fallocate-bytes 8M
fpunch
chattr
file-ioctl'

# How long a stressor may take for its first call, that has made none in the seconds that it was given: a busy
# machine is none of trinas' faults.
patience=300

# stressor FOLDER SECONDS NAME [OPTION...]: runs one in a folder of its own, for so long; and, where nothing was done by
# then, until something is. One with --NAME-ops runs again and again until the time has passed, and is never cut short. It says
# what is wrong.
stressor() {
    local folder=$1 seconds=$2 said=/tmp/said-${1##*/} end=$((SECONDS + $2)) wrong
    shift 2
    mkdir "$folder" || return
    if [[ "$*" = *-ops* ]]; then
        while wrong=$(run_stressor "$@" --timeout $patience) && [ -z "$wrong" ] && worked "$1" && [ $SECONDS -lt $end ]; do :; done
    else
        wrong=$(run_stressor "$@" --timeout "$seconds")
    fi
    if [ -z "$wrong" ] && ! worked "$1"; then
        emptied "$folder" && mkdir "$folder"
        wrong=$(run_stressor "$@" "--$1-ops" 1 --timeout $patience)
        if [ -z "$wrong" ] && ! worked "$1"; then
            wrong="nothing was done in ${patience}s: $(tail -n 5 "$said")"
        fi
    fi
    echo -n "$wrong"
    emptied "$folder" || echo "left: $(find "$folder" | head -n 3 | tr '\n' ' ')"
}

# run_stressor NAME OPTION...: runs one in $folder, and prints what its status or stress-ng's own checks (--verify, of its
# metrics, too) find wrong, also where the status is 0.
run_stressor() {
    local status
    stress-ng --"$1" 1 "${@:2}" --verify --metrics --temp-path "$folder" >"$said" 2>&1
    status=$?
    if [ $status != 0 ]; then
        echo "status $status: $(grep -v -E ' (info|metrc|debug): ' "$said" | tail -n 3)"
        return
    fi
    # A file that is removed while its pages are still being read has a name until that is done (the
    # kernel's client: .nfs...), and a stressor that does not wait for it cannot remove its folder.
    grep -E '^stress-ng: (fail|error): |metrics-check: .* corrupted' "$said" | grep -v "rmdir .* failed, errno=39 (Directory not empty)" | head -n 3
}

# worked NAME: whether something was done in the run whose words are in $said.
worked() { awk -v name="$1" '/ metrc: / && $4 == name && $5 > 0 { worked = 1 } END { exit !worked }' "$said"; }

# emptied FOLDER: removes it, within 5 s, as soon as it holds nothing but empty folders.
emptied() {
    local deadline=$((SECONDS + 5))
    until find "$1" -depth -type d -exec rmdir {} + 2>/dev/null && [ ! -e "$1" ]; do
        [ $SECONDS -lt $deadline ] || return
        sleep 0.1
    done
}

# group PHASE SECONDS LIST: runs the list's stressors at once.
group() {
    local phase=$1 seconds=$2 number=0 line
    while read -r line; do
        number=$((number + 1))
        # shellcheck disable=SC2086 # one word per option
        stressor $M/$number "$seconds" $line >/tmp/result-$number 2>&1 &
    done <<<"$3"
    wait
    number=0
    while read -r line; do
        number=$((number + 1))
        is "$phase: $line" "$(cat /tmp/result-$number)" ""
    done <<<"$3"
}

phase() {
    local list
    for list in names attributes blocks files slow refused; do
        group "$1" "$2" "${!list}"
    done
}

is "xattr is refused" "$(cd $M && stress-ng --xattr 1 --timeout 1 --temp-path . 2>&1 | grep -o 'filesystem does not support xattr')" \
    "filesystem does not support xattr"
phase calm 3
is "disturbances begin" "$(ask disturb 1)" ok
phase disturbed 12
count=$(ask calm)
echo "$count disturbances"
ok "there were disturbances" [ "$count" -ge 10 ]
is "nothing is left" "$(ls -A $M)" ""
is "no error in the kernel's log" "$(kernel_errors)" ""
umount $M
mount_volume "$NODE2" $M || exit 1
is "nothing is left, through n2" "$(ls -A $M)" ""
umount $M
exit $failed
