. ./checks.sh
entries=${QUICK:+600}
entries=${entries:-20000}

# First where the answers are known, with few entries: a check that fails here is wrong itself.
truncate -s 64M /tmp/ext4
mkfs.ext4 -q -b 4096 /tmp/ext4
mkdir /mnt/ext4
mount -o loop /tmp/ext4 /mnt/ext4 || exit 1
./posix -dir /mnt/ext4 -prefix "ext4: " -entries 600 || failed=1

# And exported by the kernel's own server, to this guest itself: what the checks say of NFS is true of that.
# An empty nfs.conf: by that of Debian it takes a user's groups from /etc/group.
serve_ext4() {
    ip addr add "$1/32" dev lo && mount --bind /dev/null /etc/nfs.conf && mount -t tmpfs nfs /var/lib/nfs &&
        touch /var/lib/nfs/etab && mount -t nfsd nfsd /proc/fs/nfsd && rpcbind &&
        exportfs -i -o rw,no_root_squash,no_subtree_check "$1:/mnt/ext4" && rpc.nfsd -N 4 && rpc.mountd -N 4 -p 20048 &&
        mkdir /mnt/linux && mount -i -t nfs -o "vers=3,proto=tcp,nolock,hard,addr=$1,port=2049,mountport=20048,mountproto=tcp,mountvers=3" \
            "$1:/mnt/ext4" /mnt/linux
}
if [ -z "$QUICK" ]; then
    serve_ext4 192.0.2.1 || exit 1
    # Linux's server leaves set-id bits where a file is cut by somebody else; ext4, and a volume, do not.
    ./posix -dir /mnt/linux -nfs -prefix "linux: " -entries 600 -except "truncate drops set-id bits" || failed=1
fi

mount_volume "$NODE1" /mnt/n1 || exit 1
./posix -dir /mnt/n1 -nfs -entries "$entries" || failed=1
is "nothing is left" "$(ls -A /mnt/n1)" ""
umount /mnt/n1
exit $failed
