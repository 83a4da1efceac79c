#!/bin/sh
# A guest without a virtual machine: ext4 on a loop device, which nbdfuse connects to QEMU's block layer.
# Like virtio-blk, that device has a write cache and no FUA. Run it in new mount and PID namespaces.
#
#   guest.sh build BYTES                     creates root.img with a database, and packages, in this directory
#   guest.sh connect SOCKET commits SECONDS  runs pgbench on a copy of root.img, with 1 and with 8 clients
#   guest.sh connect SOCKET packages         installs the packages there
set -eu
export LC_ALL=C
root=/run/guest
programs=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)

as_postgres() {
    setpriv --reuid postgres --regid postgres --clear-groups \
        env -i -C / PATH="$programs" PGHOST=/dev/shm PGDATA=$root/database "$@"
}

start_database() {
    as_postgres pg_ctl start -s -o "-k /dev/shm -c listen_addresses= -c autovacuum=off $*"
}

# pg_ctl returns before the server has ended, and until then its directory cannot be unmounted.
stop_database() {
    server=$(head -n 1 $root/database/postmaster.pid)
    as_postgres pg_ctl stop -s
    while grep -qs '^State:.[^Z]' "/proc/$server/status"; do
        sleep 0.02
    done
}

# mount_root FILE. It also hides this machine's settings for dpkg, which may turn its syncs off.
mount_root() {
    for hidden in /run /dev/shm /etc/dpkg; do
        mount -t tmpfs tmpfs $hidden
    done
    mkdir $root
    mount -t ext4 -o loop "$1" $root
}

# repack NAME packs the files of an installed package, without its scripts and dependencies.
repack() {
    mkdir -p "$1/DEBIAN"
    dpkg -L "$1" | while read -r file; do
        if [ -f "$file" ]; then echo "$file"; fi
    done | xargs -d '\n' cp --parents -t "$1"
    printf 'Package: %s\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n' "$1" >"$1/DEBIAN/control"
    dpkg-deb -Znone -b "$1" "$1.deb"
}

commits() {
    start_database
    # A database that has run for a while has its tables in memory.
    table=$(as_postgres psql -Atc "select pg_relation_filepath('pgbench_accounts')")
    index=$(as_postgres psql -Atc "select pg_relation_filepath('pgbench_accounts_pkey')")
    cat "$root/database/$table" "$root/database/$index" >/dev/null
    as_postgres pgbench -n -N -t 3 >/dev/null
    for clients in 1 8; do
        as_postgres pgbench -n -N -M prepared -c $clients -T "$1"
    done
    stop_database
}

packages() {
    target=$(mktemp -d -p $root)
    mkdir -p "$target/var/lib/dpkg/info" "$target/var/lib/dpkg/updates"
    sync -f $root
    set -- ./*.deb
    began=$(date +%s%3N)
    dpkg --root="$target" --log="$target/log" --refuse-unsafe-io -i "$@"
    sync -f $root
    echo "ms = $((($(date +%s%3N) - began) / $#))"
}

case $1 in
build)
    umask 022
    for package in grep gzip sed; do
        repack $package
    done
    head -c "$2" /dev/urandom >root.img
    mkfs.ext4 -q -F -b 4096 -E nodiscard,lazy_itable_init=0 root.img
    mount_root root.img
    install -d -o postgres $root/database
    as_postgres initdb --no-sync --no-locale -A trust
    start_database -c fsync=off
    as_postgres pgbench -q -i
    # The runs begin in a new segment of the log, so that none has to create one.
    as_postgres psql -c 'select pg_switch_wal()'
    stop_database
    umount $root
    ;;
connect)
    rm -f nbdfuse.pid
    touch disk
    # With fewer connections, nbdfuse keeps only three or four requests in flight.
    nbdfuse -C 16 -P nbdfuse.pid disk --unix "$2" &
    until [ -s nbdfuse.pid ]; do
        kill -0 $!
        sleep 0.02
    done
    shift 2
    # If nbdfuse were the last process with ext4 mounted, its exit would wait for its own answers.
    unshare --mount sh "$0" "$@"
    ;;
commits | packages)
    mount_root disk
    losetup --direct-io=on "$(findmnt -n -o SOURCE $root)"
    if [ "$1" = commits ]; then commits "$2"; else packages; fi
    umount $root
    ;;
esac
