# shellcheck shell=bash
# These steps check what trinas changes on a host, beside its storage.

# kernel_has LRU SWAPPINESS: LRU is 1 if the multi-generational one is on.
kernel_has() { [ "$(($(</sys/kernel/mm/lru_gen/enabled) & 1)) $(</proc/sys/vm/swappiness)" = "$*" ]; }

# Newer kernels have that LRU on by default.
imitate_newer_kernel() {
    printf '[Service]\nType=oneshot\nExecStart=sh -c "echo y >/sys/kernel/mm/lru_gen/enabled"\n[Unit]\nBefore=trinas.service\n' \
        >/etc/systemd/system/lru.service
    ln -s ../lru.service /etc/systemd/system/multi-user.target.wants
    systemctl start lru
}

enable_nfs_server() { systemctl -q --no-reload enable nfs-server; }

# mount_volume PORT: as the plugin does.
mount_volume() {
    mkdir -p /mnt/pve/vms
    chattr +i /mnt/pve/vms
    mount -t nfs -o "vers=3,proto=tcp,mountproto=tcp,nolock,port=$1,mountport=$1" 127.0.0.1:/vms /mnt/pve/vms
    test -d /mnt/pve/vms/images
}

both_serve_nfs() {
    eventually systemctl is-active nfs-server
    mount_volume 7375
    mount -t nfs -o vers=3,nolock "192.0.2.${HOSTNAME#n}:/opt" /media
    says '^kept$' cat /media/file
    [ "$(trinas mounted)" = /mnt/pve/vms ]
    umount /media
}

# commands_of PAGE PATTERN: prints the commands of the installed manual's first example after a line.
commands_of() { sed -n "/$2/,\$p" "/usr/share/doc/trinas/docs/$1" | awk '/```/ { fences++; next } fences == 1'; }

# The host's NFS server was enabled after the installation.
give_way_to_nfs_server() {
    mount_volume 2049
    eventually says 'unable to bind' journalctl -b -u nfs-server
    says 'both need port 2049' sh -c 'trinas check || true'
    sh -ec "$(commands_of nfs-clients.md '^## The host.s own NFS server')"
    both_serve_nfs
}

# describe_host leaves out logs, caches and backups.
describe_host() {
    find /etc /mnt /opt /root /srv /usr /var -xdev \( -path /var/log -o -path /var/cache -o -path /var/tmp -o -path /usr/lib/modules \
        -o -path /etc/lvm/archive -o -path /etc/lvm/backup -o -path /var/lib/nfs -o -path /var/lib/apt \) -prune \
        -o ! -name '*-' ! -name '*-old' -print | sort
    find /etc -path /etc/lvm -prune -o -type f ! -name '*-' ! -name zpool.cache -print0 | sort -z | xargs -0 cksum
    grep . /sys/kernel/mm/lru_gen/enabled /proc/sys/vm/{swappiness,dirty_*} /proc/sys/net/core/[rw]mem_*
    ss -Hltn 'sport < 32768' | awk '{ print $4 }' | sort
    lvs --noheadings -o lv_full_name
    zfs list -Ho name,quota,reservation
    findmnt --real -lno target | sort
}

remember_host() { describe_host >/before; }

unmount_volume() { sh -ec "$(commands_of uninstall.md '^3\. ')"; }

# uninstall does steps 5 and 6 of docs/uninstall.md.
uninstall() {
    local source
    says . sh -ec "$(commands_of uninstall.md '^5\. ' | sed "s/n1/$HOSTNAME/; s/apt /&--yes /")"
    for source in $(findmnt -no source /srv/trinas) $(findmnt -no source /srv/trinas-hdd); do
        case $source in
        rpool/*) zfs destroy -r "$source" ;;
        /dev/mapper/*) umount "$source" && lvremove -qq --yes "$source" ;;
        *) umount "$source" && wipefs -q --all "$source" ;;
        esac
    done
    sed -i '\,/srv/trinas,d' /etc/fstab
    rmdir /srv/trinas*
}

is_as_before() {
    systemctl is-system-running --wait >/dev/null || true
    describe_host | diff /before -
}
