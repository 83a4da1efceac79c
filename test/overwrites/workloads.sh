#!/bin/sh
# The workloads, which run in the guest. The host answers each line that begins with "@".
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C DEBIAN_FRONTEND=noninteractive

tell() {
    echo "@$*"
    read -r _
}

# workload NAME COMMAND...: trims the file system, and has the host record the command's writes.
workload() {
    name=$1
    shift
    sync
    fstrim /
    tell begin "$name"
    "$@"
    sync
    tell end "$name"
}

postgres() { runuser -u postgres -- "$@"; }

bench() {
    postgres pgbench "$@"
    postgres psql -c checkpoint
}

upgrade() { dpkg --force-depends --unpack /mnt/*.deb >/run/dpkg.log; }

find /usr -type f -printf '%s\n' | awk '{ all += $1; if ($1 >= 2^20) large += $1 }
    END { printf "/usr: %d files, %d MiB, %d %% of it in files of 1 MiB or more\n", NR, all / 2^20, 100 * large / all }'
workload copy cp -a /usr /srv/first
# Deleting every second file fragments the free space.
find /srv/first -type f | awk 'NR % 2' | xargs -d '\n' rm
workload copy-again cp -a /usr /srv/second

install -d -o postgres /run/postgresql
pg_ctlcluster 15 main start
workload db-load bench -i -q -s 15
workload db-reload bench -i -q -s 15 # into recycled WAL segments
workload db-run bench -n -c 4 -t 1000
pg_ctlcluster 15 main stop

printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
echo "packages: $(find /mnt -name '*.deb' | wc -l)"
workload upgrade upgrade
tell finished
