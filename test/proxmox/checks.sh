# shellcheck shell=bash disable=SC2034 # run.sh reads failed
# The checks and helpers of the acceptance test.
failed=0
said= # the output of the last command that a check has run

report() {
    failed=1
    echo "not ok $1"
    tail -n 8 <<<"$said" | sed 's/^/    /'
}

# ok COMMAND...: passes when the command does.
ok() {
    if said=$("$@" 2>&1); then echo "ok $*"; else report "$*"; fi
}

# refused WORDS COMMAND...: passes when the command fails, and says these words.
refused() {
    local words=$1
    shift
    if ! said=$("$@" 2>&1) && [[ $said == *"$words"* ]]; then echo "ok refused: $*"; else report "refused with '$words': $*"; fi
}

# says WORDS COMMAND...: passes when the command says these words, whatever its status.
says() {
    local words=$1
    shift
    said=$("$@" 2>&1)
    if [[ $said == *"$words"* ]]; then echo "ok says '$words': $*"; else report "says '$words': $*"; fi
}

# is NAME GOT WANT: passes when both are the same text.
is() {
    if [ "$2" = "$3" ]; then echo "ok $1"; else report "$1: got '$2', want '$3'"; fi
}

# on_other COMMAND...: runs it on the other node.
on_other() { "${SSH[@]}" "$@"; }

# new_vm ID OPTION...: a virtual machine that needs no KVM, and boots nothing.
new_vm() { ok qm create "$@" --kvm 0 --cpu qemu64 --memory 64 --vga none --tablet 0 --scsihw virtio-scsi-single; }

# monitor ID COMMAND: runs a command in the monitor of a guest of this node.
monitor() { timeout 120 pvesh create "/nodes/$HERE/qemu/$1/monitor" --command "$2"; }

# put ID DISK BYTE: the running guest's QEMU fills the disk's second MiB, as if the guest did. The monitor does not
# report a failed write, so this passes when the mount shows the bytes.
put() {
    said=$(monitor "$1" "qemu-io -d $2 \"write -q -f -P $3 1M 1M\"" 2>&1)
    is "VM $1 writes $3 to $2" "$(bytes "$(volume_of "$1" "$2")")" "$3"
}

# volume_of ID KEY: the volume that a guest of any node has under that key.
volume_of() { cat /dev/null "$PVE_DIR"/nodes/*/{qemu-server,lxc}/"$1".conf | sed -n "/^\[/q; s/^$2: \([^,]*\).*/\1/p"; }

# bytes VOLUME: the values of the bytes in its second MiB, read past the cache.
bytes() { dd if="$(pvesm path "$1")" bs=1M skip=1 count=1 iflag=direct status=none | od -An -v -tu1 -w1 | uniq | xargs; }

# active_on VOLUME: the nodes where it is active.
active_on() {
    local file
    file=$(pvesm path "$1")
    trinas image list "$VOLUME" | awk -F '  +' -v image="images/${file##*/images/}" '$1 == image { print $4 }'
}

# backup_of ID: the guest's last backup on the storage local.
backup_of() { pvesm list local --vmid "$1" --content backup | awk 'NR > 1 { last = $1 } END { print last }'; }

# lock_of ID: the guest's lock, if it has one.
lock_of() { volume_of "$1" lock; }

destroy_guests() {
    local config id node tool run
    for config in $(printf '%s\n' "$PVE_DIR"/nodes/*/{qemu-server,lxc}/91[0-9][0-9].conf | sort -r); do # clones before templates
        id=$(basename "$config" .conf) node=$(basename "${config%/*/*}") tool=qm run=()
        [[ $config != */lxc/* ]] || tool=pct
        [ "$node" = "$HERE" ] || run=(on_other)
        "${run[@]}" $tool stop "$id" >/dev/null 2>&1
        ok "${run[@]}" $tool destroy "$id"
    done
}
