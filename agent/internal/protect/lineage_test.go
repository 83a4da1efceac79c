package protect

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
)

// overwrite is qmrestore --force for the guest of newSpreadSite.
func overwrite(s, bulk *site) {
	time.Sleep(time.Minute)
	s.writeProxmox(confFile, "memory: 128\n")
	for _, in := range []*site{s, bulk} {
		in.free(diskPath(100, 0))
		in.write(diskPath(100, 0), "from the backup")
	}
	s.writeProxmox(confFile, spreadConf)
}

// Goal: a disk that was added after a restore is not taken for the former disk with its name, also if its volume was down
// during that restore. After the next restore, a disk from a backup counts as the former one again.
func TestRestore_KeepsDiskAddedAfterOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, disk := newSite(t, 7540, true), diskPath(100, 0)
		v := must(s.Node(1).CreateVolume(t.Context(), "bulk", 1))
		bulk := &site{Cluster: s.Cluster, t: t, name: "bulk", vol: v.ID, first: s}
		s.writeProxmox("storage.cfg", "trinas: fast\n\ttrinas-volume vms\n\ntrinas: bulk\n")
		time.Sleep(5 * time.Second)
		s.write(disk, "system")
		bulk.write(disk, "data")
		s.writeProxmox(confFile, spreadConf)
		point := must(s.service(1).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"}))
		s.free(disk)
		bulk.free(disk)
		s.must(os.Remove(filepath.Join(string(s.proxmox), confFile)))

		down := s.Primary(bulk.vol)
		s.Net.Isolate(down)
		time.Sleep(time.Minute)
		done, err := s.service(down%3+1).Restore(t.Context(), control.RestoreRequest{Guest: "100", From: point.ID, Partial: true})
		if s.must(err); len(done.Missing) != 1 {
			t.Fatalf("the restore lacks %q", done.Missing)
		}
		s.Net.Rejoin(down)
		time.Sleep(time.Minute)
		s.must(must(s.service(1).open(t.Context(), s.name)).pruneMarks(t.Context()))

		bulk.write(disk, "added")
		s.writeProxmox(confFile, spreadConf)
		s.restore(control.RestoreRequest{Guest: "100", From: point.ID})
		bulk.expect(disk, "added")
		bulk.expect(diskPath(100, 1), "data")

		bulk.free(diskPath(100, 1))
		point = must(s.service(1).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"}))
		overwrite(s, bulk)
		s.expectConfig(s.restore(control.RestoreRequest{Guest: "100", From: point.ID}), spreadConf)
		bulk.expect(disk, "added")
	})
}
