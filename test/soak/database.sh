#!/bin/sh
# database.sh DISK MOUNTPOINT TABLES WAL: creates the database guest's cluster in TABLES/postgres, with
# its WAL in WAL/wal. It uses the programs on the system disk DISK. That would take minutes in an
# emulated guest. build.sh runs this script in namespaces of its own.
set -eu

root=$2
mount -o loop,ro "$1" "$root"
mount -t tmpfs tmpfs "$root/tmp"
mount -t tmpfs tmpfs "$root/dev/shm"
mount --bind "$3" "$root/srv"
mount --bind "$4" "$root/mnt"
chroot "$root" install -d -m 700 -o postgres -g postgres /srv/postgres /mnt/wal

postgres() {
    chroot --userspec=postgres:postgres "$root" env -i PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin \
        PGDATA=/srv/postgres PGHOST=/tmp PGCTLTIMEOUT=600 "$@" >/dev/null
}

postgres initdb --waldir=/mnt/wal --data-checksums --no-locale --no-sync --auth=trust
# The buffers are smaller than the tables, and the checkpoints frequent, so that pages are written
# and read again all the time.
cat >>"$root/srv/postgres/postgresql.conf" <<END
listen_addresses = ''
unix_socket_directories = '/tmp'
max_connections = 10
shared_buffers = 8MB
min_wal_size = 32MB
max_wal_size = 64MB
checkpoint_timeout = 30s
log_checkpoints = off
restart_after_crash = off
jit = off
END
postgres pg_ctl start -l /tmp/postgres.log
postgres pgbench -i -q -s 2
postgres psql -c 'create extension amcheck' -c 'create table ledger (id bigint primary key)'
postgres pg_ctl stop
