# checks.sh: what a scenario's guest.sh begins with. Each check prints "ok NAME" or
# "not ok NAME: WHY"; the names that pass are compared with file expect.
#
# The runner sets VOLUME, NODE (that this guest is plugged into), NODES (addresses of n1, n2, n3; NODE's
# is 127.0.0.1), MOUNT_OPTIONS (how NODE says to mount the volume) and, for short runs, QUICK=1.
read -r NODE1 NODE2 NODE3 <<<"$NODES"
failed=0

# ok NAME COMMAND...: passes when the command does. It runs in this shell: it may change the folder.
ok() {
    local name=$1
    shift
    if "$@" >/tmp/said 2>&1; then
        echo "ok $name"
    else
        failed=1
        echo "not ok $name: $(tail -n 5 /tmp/said | tr '\n' ' ')"
    fi
}

# is NAME GOT WANT: passes when both are the same text.
is() {
    if [ "$2" = "$3" ]; then
        echo "ok $1"
    else
        failed=1
        echo "not ok $1: got '$2', want '$3'"
    fi
}

# not COMMAND...: succeeds when the command fails.
not() { ! "$@"; }

# mount_volume ADDRESS FOLDER [OPTIONS]: mounts the volume through a node as a Proxmox node mounts its own
# agent. What mount.nfs would find out is said: -i does without it.
mount_volume() {
    mkdir -p "$2"
    mount -i -t nfs -o "vers=3,proto=tcp,nolock,hard,nconnect=4,lookupcache=none,actimeo=0,addr=$1,port=2049,mountport=2049,mountproto=tcp,mountvers=3${3:+,$3}" \
        "$1:/$VOLUME" "$2"
}

# become_node FOLDER: makes this guest, which has a disk (scenario.toml), the cluster's third node, and has the volume made.
# FOLDER gets ext4, the program ($agent) and its data; the agent has the package's defaults but for places and addresses.
become_node() {
    agent=$1/trinas socket=$1/control.sock
    trinas() { "$agent" "$@" --socket "$socket"; } # elsewhere it is the program that is installed
    mkfs.ext4 -q -E nodiscard /dev/ubda && mkdir -p "$1" && mount /dev/ubda "$1" && mkdir -m 700 "$1/data" && cp /guest/trinas "$agent" || exit 1
    local address inviter token
    address=$(ip -4 -o addr show dev vec0 | sed 's/.*inet \([0-9.]*\).*/\1/')
    cat >"$1/trinas.toml" <<END
data_dir = "$1/data"
state_dir = "$1/state"
[control]
socket = "$socket"
[node]
name = "n3"
[peer]
listen = "$address:7370"
advertise = "$address:7370"
END
    # Its log goes to the host: that takes no memory here, and is still there when the guest is not.
    "$agent" agent --config "$1/trinas.toml" >/guest/agent.log 2>&1 &
    pid=$!
    until [ -S "$socket" ]; do
        kill -0 $pid || { tail -n 20 /guest/agent.log; exit 1; }
        sleep 0.1
    done
    read -r inviter token <<<"$(ask invite)"
    ok "join" trinas join "$inviter" --token "$token"
    is "volume" "$(ask volume)" ok
}

# kernel_errors: what the kernel's log has to say of NFS, beside "not responding, still trying", and of itself.
kernel_errors() {
    dmesg | grep -i -E 'nfs|sunrpc|rpc|WARNING:|BUG:|blocked for more than|I/O error' |
        grep -v -E 'not responding|OK$|egistered|nstalling'
}

# ask WORD...: has the runner do something to the nodes, or meets the other guests (events.go), and
# prints the answer.
ask() {
    local number=${EPOCHREALTIME/[.,]/}
    local answer=/guest/answers/$number
    echo "@$number $*" >&3
    until [ -e "$answer" ]; do sleep 0.05; done
    cat "$answer"
    not grep -q '^error' "$answer"
}
exec 3>&1 # where ask speaks to the runner, also inside of $(...)
