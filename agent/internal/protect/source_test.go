package protect

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/replica/volume"
)

// Goal: without --at, a restore takes the trash only if the guest has lost something with it.
func TestRestore_Choice(t *testing.T) {
	t.Parallel()
	const both = "name: shop\nscsi0: fast:100/vm-100-disk-0.raw\nscsi1: fast:100/vm-100-disk-1.raw\n"
	system, data, stray := diskPath(100, 0), diskPath(100, 1), diskPath(100, 2)
	for name, c := range map[string]struct {
		history          func(s *site)
		usual, withTrash string // what the system disk then holds
	}{
		"an unused disk is removed": {func(s *site) {
			s.writeProxmox(confFile, edited(both, "scsi1", "unused0"))
			s.free(data)
			s.writeProxmox(confFile, edited(both, "scsi1: fast:100/vm-100-disk-1.raw\n", ""))
		}, "point", "later"},
		"one disk is moved": {func(s *site) {
			s.write(stray, "moved")
			s.writeProxmox(confFile, edited(both, "disk-1", "disk-2"))
			s.free(data)
		}, "point", "later"},
		"a move fails": {func(s *site) {
			s.write(stray, "")
			s.free(stray)
		}, "point", ""}, // the trash has nothing else
		"an attached disk is removed": {func(s *site) { s.free(system) }, "later", "later"},
		"it is destroyed after a failed move": {func(s *site) {
			s.write(stray, "")
			s.free(system)
			s.free(data)
			s.must(os.Remove(filepath.Join(string(s.proxmox), confFile)))
			time.Sleep(2 * removedTogether)
			s.free(stray)
		}, "later", "later"},
		"a backup without one disk is restored over it": {func(s *site) {
			s.writeProxmox(confFile, "memory: 128\n")
			s.free(system)
			s.write(system, "last week")
			s.writeProxmox(confFile, edited(both, "scsi1", "unused0"))
		}, "later", "later"},
		"a restore from a backup is aborted": {func(s *site) {
			s.writeProxmox(confFile, "memory: 128\n")
			s.free(system)
			s.free(data)
			s.write(system, "half-written")
			time.Sleep(2 * removedTogether)
			s.free(system)
			s.writeProxmox(confFile, "memory: 128\n")
		}, "later", "later"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, 7520, true)
				s.write(system, "point")
				s.write(data, "data")
				s.writeProxmox(confFile, both)
				s.protect(control.ProtectRequest{Keep: "daily=1"})
				time.Sleep(time.Minute)
				s.write(system, "later")
				c.history(s)
				for trash, want := range map[bool]string{false: c.usual, true: c.withTrash} {
					found, err := s.service(1).FindPoint(t.Context(), control.RestoreRequest{Guest: "100", Trash: trash})
					s.must(err)
					if got := s.readFound(found.Disks[0]); got != want {
						t.Errorf("with the trash %t, it gets %q from %s, want %q", trash, got, found.ID, want)
					}
				}
				if _, err := s.service(1).DeletePoints(t.Context(), "", "100", ""); err == nil && c.usual == "point" {
					s.refused(control.RestoreRequest{Guest: "100"}, "add --trash")
				}
			})
		})
	}
}

func (s *site) readFound(d control.PointDisk) string {
	op := volume.Op{Kind: volume.ReadSnapshot, File: d.File, Gen: d.Gen, Name: d.Snapshot, Count: 4096}
	if d.Snapshot == "" {
		op.Kind = volume.Read
	}
	return strings.TrimRight(string(s.do(op).Data), "\x00")
}

// Goal: a destroyed guest comes back from the trash of two volumes, also with the records of release 0.5.0.
// A restore that would lack a disk changes nothing, unless it is allowed to be partial.
func TestRestore_FromTwoTrashes(t *testing.T) {
	t.Parallel()
	for _, release := range []string{"this", "0.5.0"} {
		synctest.Test(t, func(t *testing.T) {
			s, bulk := newSpreadSite(t, 7521)
			s.free(diskPath(100, 0))
			bulk.free(diskPath(100, 0))
			s.must(os.Remove(filepath.Join(string(s.proxmox), confFile)))
			for _, v := range s.service(1).client.Volumes() {
				saved, err := guestVolume{s.service(1), v}.savedConfigsOf(t.Context(), "100")
				if s.must(err); release != "this" {
					r := saved[0].guest.recordIn(v.ID)
					r.Elsewhere = nil
					s.must(v.Write(t.Context(), recordDir+"/"+saved[0].name, r))
				}
			}
			s.expectConfig(s.restore(control.RestoreRequest{Guest: "100", As: "900"}), edited(spreadConf, "name: ", "name: copy-of-", "100/vm-100", "900/vm-900"))
			s.expect(diskPath(900, 0), "system")
			bulk.expect(diskPath(900, 0), "data")

			_, err := s.service(1).EmptyTrash(t.Context(), "vms", "100")
			s.must(err)
			s.refused(control.RestoreRequest{Guest: "100"}, "lacks virtio0 (fast:100/vm-100-disk-0.raw), so nothing was changed")
			if v, _ := s.service(1).client.ByID(bulk.vol); must(v.Find(t.Context(), diskPath(100, 0))).File != 0 {
				t.Error("the refused restore has created a disk")
			}
			if done := s.restore(control.RestoreRequest{Guest: "100", Partial: true}); !slices.Equal(done.Missing, []string{"virtio0 (fast:100/vm-100-disk-0.raw)"}) {
				t.Errorf("%+v", done)
			}
			bulk.expect(diskPath(100, 0), "data")
		})
	}
}

// Goal: the trash knows a disk that has replaced another of the same name, although the guest's configuration has not
// changed. Method: qmrestore --force a minute later. It frees the disk in the other volume last, so that volume's record counts.
func TestRestore_AfterDiskWasReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, bulk := newSpreadSite(t, 7522)
		disk := diskPath(100, 0)
		time.Sleep(time.Minute)
		s.free(disk)
		s.write(disk, "replaced")
		time.Sleep(time.Minute)

		s.writeProxmox(confFile, "memory: 128\n")
		s.free(disk)
		time.Sleep(time.Second)
		bulk.free(disk)
		s.restore(control.RestoreRequest{Guest: "100"})
		s.expect(disk, "replaced")
		bulk.expect(disk, "data")
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// Goal: a restore that a crash has interrupted at any step can be repeated, in place and as a copy.
func TestRestore_Interrupted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, bulk := newSpreadSite(t, 7522)
		point := must(s.service(1).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"}))
		interrupted := 0
		for step := range 12 {
			req, target := control.RestoreRequest{Guest: "100", From: point.ID}, 100
			if step%2 == 1 {
				target = 900 + step
				req.As = strconv.Itoa(target)
				s.writeProxmox(vmFile(target), "lock: create\n") // as the command reserves it
			}
			s.write(diskPath(100, 0), "broken")
			bulk.free(diskPath(100, 0))
			bulk.write(diskPath(100, 0), "other file")
			result, service := make(chan error, 1), s.service(3)
			go func() {
				_, err := service.Restore(t.Context(), req)
				result <- err
			}()
			time.Sleep(time.Duration(step) * 1500 * time.Microsecond)
			if s.interrupt(3, true, time.Second); <-result != nil {
				interrupted++
			}
			time.Sleep(35 * time.Second)
			s.restore(req)
			s.expect(diskPath(target, 0), "system")
			bulk.expect(diskPath(target, 0), "data")
		}
		if interrupted < 6 {
			t.Errorf("only %d restores were interrupted", interrupted)
		}
	})
}
