#!/bin/bash
# run.sh [PART...]: the acceptance test of trinas on a throw-away Proxmox VE cluster. See README.md.
set -u
shopt -s nullglob
PVE_DIR=${PVE_DIR:-/etc/pve} STORAGE=${STORAGE:-vms} TEMPLATE=${TEMPLATE:-}
# shellcheck source=checks.sh
. "$(dirname "$0")/checks.sh"
# shellcheck source=parts.sh
. "$(dirname "$0")/parts.sh"

refuse() {
    echo "proxmox-test: $*" >&2
    exit 2
}

[ -r "$PVE_DIR/storage.cfg" ] || refuse "cannot read $PVE_DIR/storage.cfg: run this as root on a node of Proxmox VE"
guests=("$PVE_DIR"/nodes/*/{qemu-server,lxc}/*.conf)
[ ${#guests[@]} = 0 ] || refuse "this cluster has guests, such as ${guests[0]}: use a throw-away cluster without any"
grep -qxF "trinas: $STORAGE" "$PVE_DIR/storage.cfg" || refuse "no storage '$STORAGE' of type trinas: add it, or set STORAGE"
[ $# -gt 0 ] || set -- "${PARTS_ALL[@]}"
for part; do
    [[ " ${PARTS_ALL[*]} " == *" $part "* ]] || refuse "no part '$part': choose from ${PARTS_ALL[*]}"
done
HERE=$(hostname -s) OTHER=
for folder in "$PVE_DIR"/nodes/*; do
    [ "${folder##*/}" = "$HERE" ] || OTHER=${folder##*/}
done
[ -n "$OTHER" ] || refuse "the cluster has only this node: join a second one"
# Proxmox's own ssh command: plain ssh knows neither a node's address nor its host key.
mapfile -t SSH < <(perl -MPVE::Cluster -MPVE::SSHInfo -le 'PVE::Cluster::cfs_update();
    print for PVE::SSHInfo::ssh_info_to_command(PVE::SSHInfo::get_ssh_info(shift))->@*' "$OTHER")
if [ ${#SSH[@]} = 0 ] || ! on_other true; then refuse "cannot log in to node $OTHER with ssh: see pvecm status"; fi
VOLUME=$(pvesh get "/storage/$STORAGE" --output-format json | perl -MJSON -0ne 'print decode_json($_)->{"trinas-volume"}')

pveversion --verbose | grep -E '^(pve-manager|qemu-server|pve-container|libpve-storage-perl|pve-qemu-kvm):'
trinas version
for part; do
    echo "== $part"
    "part_$part"
    [ "$failed" = 0 ] && destroy_guests
    if [ "$failed" != 0 ]; then
        echo "proxmox-test: part $part has failed: its guests are left for a look" >&2
        exit 1
    fi
done
echo "proxmox-test: passed"
