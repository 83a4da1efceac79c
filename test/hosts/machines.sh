# shellcheck shell=bash
# The emulated hosts of run.sh and of test/containers. Their files are in $work, and they boot $kernel.
: "${work:?}" "${kernel:?}" "${checks:?}"

# The hosts' clocks run this many times slower than the real one, which suits their emulated CPUs.
slowdown=${SLOWDOWN:-4}

# boot N: starts host N, with the files $work/N-*.raw as its NVMe disks after the system disk, and $work/N.virtio.
# Without room for a second CPU, QEMU 7.2 omits the guest's memory barriers. Its NVMe controller then misses a new
# request now and then, and all I/O stops.
boot() {
    local file i=0 disks=()
    for file in "$work/$1.raw" "$work/$1"-*.raw; do
        [ -e "$file" ] || continue
        disks+=(-drive "id=d$((++i)),file=$file,format=raw,if=none,cache=unsafe,discard=unmap" -device "nvme-ns,drive=d$i")
    done
    [ ! -e "$work/$1.virtio" ] || disks+=(-drive "file=$work/$1.virtio,format=raw,if=virtio,cache=unsafe")
    build/emulate -kernel "$kernel" -slowdown "$slowdown" -append "root=/dev/nvme0n1 rootwait rw quiet loglevel=5 norandmaps net.ifnames=0 \
            systemd.hostname=n$1 systemd.firstboot=no systemd.setenv=ADDRESS=192.0.2.$1/24" -- \
        -cpu qemu64,+rdrand -smp 1,maxcpus=2 -m 1536 -serial "file:$work/$1.console" \
        -device "nvme,serial=n$1" "${disks[@]}" \
        -nic "tap,ifname=tap$1,script=no,downscript=no,model=virtio-net-pci,mac=52:54:00:00:00:0$1" \
        -pidfile "$work/$1.pid" -daemonize
}

# connect N: opens descriptor 3 to a shell on host N, and waits for its boot.
connect() {
    local end=$((SECONDS + 900))
    until { exec 3<>"/dev/tcp/192.0.2.$1/2222"; } 2>/dev/null; do
        if ((SECONDS > end)); then
            echo "n$1 does not boot: see $work/$1.console" >&2
            return 1
        fi
        sleep 1
    done
}

# on N FUNCTION [ARGUMENT...]: runs a function from the files in $checks on host N.
on() (
    echo "n$1: ${*:2}" >&2
    connect "$1"
    printf '( %s\n%s ) </dev/null 2>&1; echo "status=$?"; exit\n' "$(cat test/hosts/expect.sh "${checks[@]}")" "$(printf '%q ' "${@:2}")" >&3
    timeout 1800 cat <&3 | awk '/^status=/ { passed = $0 == "status=0"; next } { print; fflush() } END { exit !passed }'
)

# on_all FUNCTION [ARGUMENT...]: runs it on the three hosts at once.
on_all() {
    local n pids=()
    for n in 1 2 3; do
        on "$n" "$@" &
        pids+=($!)
    done
    for n in "${pids[@]}"; do
        wait "$n"
    done
}

# reboot_hosts N...
reboot_hosts() {
    local n pids=()
    for n; do
        pids[n]=$(<"$work/$n.pid")
        on "$n" systemd-run -q --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot
    done
    for n; do
        timeout 1800 tail --pid "${pids[n]}" -f /dev/null
        boot "$n"
    done
}
