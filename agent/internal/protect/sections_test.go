package protect

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
)

// withSections returns a configuration with a chain of snapshots.
func withSections(config string, names ...string) string {
	var sections, parent string
	for _, name := range names {
		sections += "\n[" + name + "]\n" + config + parent + "snaptime: 1\n"
		parent = "parent: " + name + "\n"
	}
	return config + parent + sections
}

// Goal: a restore keeps those of Proxmox's snapshots that its disks still have, and its undo returns all others.
func TestRestore_KeepsSnapshots(t *testing.T) {
	t.Parallel()
	const qcow2, cloudInit = "images/100/vm-100-disk-0.qcow2", "images/100/vm-100-cloudinit.qcow2"
	for name, c := range map[string]struct {
		config   string
		replaced bool // the raw disk is another file by now
		kept     []string
	}{
		"raw, with cloud-init": {config: "ide2: fast:100/vm-100-cloudinit.qcow2,media=cdrom\nscsi0: fast:100/vm-100-disk-0.raw\n", kept: []string{"old", "new"}},
		"qcow2":                {config: "scsi0: fast:100/vm-100-disk-0.qcow2\n", kept: []string{"old"}},
		"raw and qcow2":        {config: "scsi0: fast:100/vm-100-disk-0.raw\nscsi1: fast:100/vm-100-disk-0.qcow2\n", kept: []string{"old"}},
		"another raw file":     {config: "scsi0: fast:100/vm-100-disk-0.raw\n", replaced: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, raw := newSite(t, 7530, true), diskPath(100, 0)
				for _, file := range []string{raw, qcow2, cloudInit} {
					s.write(file, "point")
				}
				s.must(s.Node(1).TakeSnapshot(t.Context(), "vms", "old", []string{raw}))
				s.writeProxmox(confFile, withSections(c.config, "old"))
				point := must(s.service(1).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"}))
				now := withSections(c.config, "old", "new")
				if c.replaced {
					s.free(raw)
					now = withSections(c.config, "new")
				}
				s.write(raw, "snapshot")
				s.must(s.Node(1).TakeSnapshot(t.Context(), "vms", "new", []string{raw}))
				s.writeProxmox(confFile, now)

				done := s.restoreAndWrite(control.RestoreRequest{Guest: "100", From: point.ID})
				want := withSections(c.config, c.kept...)
				if len(c.kept) == 2 { // its disks continue from the snapshot that they had then
					want = strings.Replace(want, "parent: new", "parent: old", 1)
				} else if !strings.Contains(strings.Join(done.Notes, ""), "snapshot new in Proxmox") {
					t.Errorf("the notes are %q", done.Notes)
				}
				s.expectConfig(done, want)
				time.Sleep(abandonedAfter + idleRoundEvery)
				s.expectConfig(s.restoreAndWrite(control.RestoreRequest{Guest: "100", From: done.Undo}), now)
				s.write(raw, "later")
				s.must(s.Node(1).Rollback(t.Context(), "vms", "new", []string{raw}, false))
				s.expect(raw, "snapshot")
			})
		})
	}
}

// Goal: a snapshot goes with the disk that a restore replaces, also if only one of the two disks is a linked clone, and so
// has its template in its ID.
func TestRestore_SnapshotOfReplacedClone(t *testing.T) {
	t.Parallel()
	const file = "images/100/vm-100-disk-0.qcow2"
	const full, linked = "scsi0: fast:100/vm-100-disk-0.qcow2\n", "scsi0: fast:900/base-900-disk-0.qcow2/100/vm-100-disk-0.qcow2\n"
	for _, c := range []struct{ then, now string }{{linked, full}, {full, linked}} {
		synctest.Test(t, func(t *testing.T) {
			s := newSite(t, 7532, true)
			s.write("images/900/base-900-disk-0.qcow2", "template")
			s.write(file, "point")
			s.writeProxmox(confFile, c.then)
			point := must(s.service(1).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"}))
			s.free(file)
			s.write(file, "another disk")
			s.writeProxmox(confFile, withSections(c.now, "new"))

			done := s.restoreAndWrite(control.RestoreRequest{Guest: "100", From: point.ID, Replace: true})
			s.expectConfig(done, c.then)
			s.expect(file, "point")
			s.expectConfig(s.restoreAndWrite(control.RestoreRequest{Guest: "100", From: done.Undo, Replace: true}), withSections(c.now, "new"))
		})
	}
}

// Goal: an undo point can have disks that its configuration does not name, as after a failed qmrestore --force. A later
// snapshot of such a disk goes when the disk is restored, and a linked clone keeps the template in its ID.
func TestRestore_DiskOutsideTheConfiguration(t *testing.T) {
	t.Parallel()
	const file, source = "images/100/vm-100-disk-0.qcow2", "fast:900/base-900-disk-0.qcow2/100/vm-100-disk-0.qcow2"
	const config = "scsi0: " + source + "\n"
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 7533, true)
		s.write("images/900/base-900-disk-0.qcow2", "template")
		s.write(file, "point")
		s.writeProxmox(confFile, config)
		point := must(s.service(1).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"}))
		s.write(file, "left over")
		s.writeProxmox(confFile, "memory: 128\n")
		undo := s.restoreAndWrite(control.RestoreRequest{Guest: "100", From: point.ID}).Undo
		s.writeProxmox(confFile, withSections(config, "new"))

		s.expectConfig(s.restore(control.RestoreRequest{Guest: "100", From: undo}), "memory: 128\nunused0: "+source+"\n")
		s.expect(file, "left over")
	})
}

// Goal: an activation that Proxmox has left does not block the restore of a stopped guest. An open disk does.
func TestRestore_StoppedGuest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 7531, true)
		s.create(100, "shop")
		must(s.service(1).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"}))
		s.write(diskPath(100, 0), "broken")
		s.must(s.Node(1).Activate(t.Context(), "vms", diskPath(100, 0)))
		s.refused(control.RestoreRequest{Guest: "100"}, "active on node1")
		s.users = []image.User{{Node: "node1", Program: "qemu-img", PID: 7}}
		s.refused(control.RestoreRequest{Guest: "100", Idle: true}, "open in process 7 (qemu-img)")
		s.users = nil
		s.restore(control.RestoreRequest{Guest: "100", Idle: true})
		s.expect(diskPath(100, 0), "shop")
		if state := must(s.Node(2).ImageState(t.Context(), "vms", diskPath(100, 0))); len(state.Writers) > 0 {
			t.Errorf("the disk is still active: %+v", state)
		}
	})
}
