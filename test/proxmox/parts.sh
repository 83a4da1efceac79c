# shellcheck shell=bash disable=SC2034,SC2154 # run.sh and checks.sh share the variables
# The parts of the acceptance test. Each begins without guests.
PARTS_ALL=(snapshots shared rollback migration import guards released template container)
small=$STORAGE:0.0625

# Snapshots, clones and backups have the right bytes.
part_snapshots() {
    new_vm 9100 --scsi0 "$small,iothread=1,discard=on"
    ok qm start 9100
    put 9100 scsi0 1
    ok qm snapshot 9100 s1
    put 9100 scsi0 2
    ok qm clone 9100 9101 --snapname s1 --full 0
    is "the linked clone" "$(bytes "$(volume_of 9101 scsi0)")" 1
    ok qm clone 9100 9102
    is "the clone of the running guest" "$(bytes "$(volume_of 9102 scsi0)")" 2
    ok vzdump 9100 --mode snapshot --storage local --compress 0
    local backup
    backup=$(backup_of 9100)
    ok qmrestore "$backup" 9103 --storage "$STORAGE"
    is "the restored backup" "$(bytes "$(volume_of 9103 scsi0)")" 2
    ok pvesm free "$backup"
    ok qm rollback 9100 s1
    is "the rollback" "$(bytes "$(volume_of 9100 scsi0)")" 1
}

# A guest keeps a disk that another guest's configuration names too.
part_shared() {
    new_vm 9110 --scsi0 "$small" --scsi1 "$small"
    local disk
    disk=$(volume_of 9110 scsi1)
    ok qm set 9110 --delete scsi1
    new_vm 9111 --scsi0 "$disk,iothread=1"
    ok qm start 9111
    ok qm start 9110
    ok qm stop 9110
    put 9111 scsi0 3
    ok vzdump 9110 --storage local --compress 0
    ok pvesm free "$(backup_of 9110)"
    put 9111 scsi0 4
    ok qm disk resize 9111 scsi0 +32M
    is "resized, although its name has another ID" "$(stat -c %s "$(pvesm path "$disk")")" $((96 << 20))
}

# A resize leaves a disk active on this node, and the guest moves away.
part_rollback() {
    new_vm 9120 --scsi0 "$small" --scsi1 "$small"
    ok qm start 9120
    ok qm snapshot 9120 s1
    put 9120 scsi0 4
    put 9120 scsi1 4
    ok qm stop 9120
    ok qm disk resize 9120 scsi1 +1M
    ok qm migrate 9120 "$OTHER"
    is "the stale activation" "$(active_on "$(volume_of 9120 scsi1)")" "$HERE"
    ok on_other qm rollback 9120 s1
    is "both disks are back" "$(bytes "$(volume_of 9120 scsi0)") $(bytes "$(volume_of 9120 scsi1)")" "0 0"
    is "no lock is left" "$(lock_of 9120)" ""
}

part_migration() {
    new_vm 9130 --scsi0 "$small,iothread=1"
    ok qm start 9130
    put 9130 scsi0 5
    ok qm migrate 9130 "$OTHER" --online
    ok on_other qm migrate 9130 "$HERE" --online
    is "there and back" "$(bytes "$(volume_of 9130 scsi0)")" 5
    put 9130 scsi0 6
}

part_import() {
    new_vm 9140 --scsi0 "$small"
    ok qm start 9140
    put 9140 scsi0 7
    ok qm stop 9140
    new_vm 9141 --scsi0 "$STORAGE:0,import-from=$(volume_of 9140 scsi0)" --live-restore 1
    is "the live import" "$(bytes "$(volume_of 9141 scsi0)")" 7
    is "no lock is left" "$(lock_of 9141)" ""
}

# Nothing removes a disk under its guest.
part_guards() {
    new_vm 9150 --scsi0 "$small"
    ok qm start 9150
    local disk
    disk=$(volume_of 9150 scsi0)
    # The status of pvesm free is 0 even if its task fails, so the message and the file decide.
    says "open in VM 9150" pvesm free "$disk"
    says "open in VM 9150" on_other pvesm free "$disk"
    ok test -f "$(pvesm path "$disk")"
    refused "${disk#*:}" trinas volume delete "$VOLUME" --yes
    put 9150 scsi0 8
}

# A disk that its running guest has closed can be removed at once.
part_released() {
    new_vm 9180 --scsi0 "$small,iothread=1" --scsi1 "$small"
    ok qm start 9180
    put 9180 scsi0 9
    ok vzdump 9180 --storage local --compress 0 --fleecing "enabled=1,storage=$STORAGE"
    is "fleecing images of the backup" "$(grep -c 'removing .*fleecing image' <<<"$said")" 2
    ok pvesm free "$(backup_of 9180)"
    ok qm disk unlink 9180 --idlist scsi1 --force 1
    # In block mode, Proxmox makes the first copy raw too, and would refuse a second move to raw.
    ok qm disk move 9180 scsi0 "$STORAGE" --format qcow2 --delete 1
    [[ $(volume_of 9180 scsi0) != *.qcow2 ]] || ok qm disk move 9180 scsi0 "$STORAGE" --format raw --delete 1
    local disk
    disk=$(volume_of 9180 scsi0)
    is "the moved disk" "$(bytes "$disk")" 9
    is "no other image is left" "$(pvesm list "$STORAGE" --vmid 9180 | awk 'NR > 1 { print $1 }')" "$disk"
}

part_template() {
    new_vm 9160 --scsi0 "$small"
    ok qm template 9160
    is "chattr's errors" "$(grep -c chattr <<<"$said")" 0
    ok qm clone 9160 9161
    ok qm start 9161
}

# A container's last write is in its backup and moves with it, and does not arrive after its rollback.
part_container() {
    if [ -z "$TEMPLATE" ]; then
        echo "left out: set TEMPLATE to a container template"
        return
    fi
    ok pct create 9170 "$TEMPLATE" --rootfs "$STORAGE:1" --ostype unmanaged --memory 128
    ok pct start 9170
    ok pct exec 9170 -- /bin/sh -c 'echo 1 >/written'
    ok pct snapshot 9170 s1
    ok pct exec 9170 -- /bin/sh -c 'echo 2 >/written'
    ok vzdump 9170 --mode snapshot --storage local --compress 0
    is "the backup's mode" "$(sed -n 's/.*backup mode: //p' <<<"$said")" snapshot
    local backup disk snapshot
    backup=$(backup_of 9170)
    is "the backup" "$(tar -xOf "$(pvesm path "$backup")" ./written)" 2
    ok pvesm free "$backup"
    ok pct fstrim 9170

    ok pct exec 9170 -- /bin/sh -c 'echo 3 >/written'
    ok pct rollback 9170 s1
    sync
    disk=$(volume_of 9170 rootfs)
    snapshot=$(perl -MPVE::Storage -e 'print scalar PVE::Storage::path(PVE::Storage::config(), @ARGV)' "$disk" s1)
    ok cmp "$(pvesm path "$disk")" "$snapshot"
    ok pct start 9170
    is "the rollback" "$(pct exec 9170 -- cat /written)" 1

    ok pct exec 9170 -- /bin/sh -c 'echo 4 >/written'
    ok pct migrate 9170 "$OTHER" --restart
    is "the migration" "$(on_other pct exec 9170 -- cat /written)" 4
}
