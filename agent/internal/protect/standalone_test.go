package protect

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
	"trinas/test/need"
)

func claimPath(n int) string { return fmt.Sprintf("images/9999/vm-9999-pvc-%d.raw", n) }

const workers = 10

// kubernetes has the workers from 100 on, which are spread over the nodes.
type kubernetes struct {
	*site
	attached [workers]map[int]bool
}

func newKubernetes(t *testing.T, claims int) *kubernetes {
	k := &kubernetes{site: newSite(t, 1, true)}
	k.writeProxmox("storage.cfg", "trinas: vms\n\ttrinas-mode block\n")
	for w := range workers {
		k.attached[w] = map[int]bool{}
		k.write(diskPath(100+w, 0), "system")
	}
	for n := range claims {
		k.write(claimPath(n), "old")
		k.move(n, n%workers)
	}
	return k
}

// move gives a disk to a worker, or to none if that is -1. An unplugged disk stays active.
func (k *kubernetes) move(n, to int) {
	if to >= 0 {
		_, err := k.Node(uint64(to%3+1)).TakeOver(k.t.Context(), "vms", claimPath(n), []string{"node1", "node2", "node3"})
		k.must(err)
	}
	for w, disks := range k.attached {
		if !disks[n] && w != to {
			continue
		}
		if delete(disks, n); w == to {
			disks[n] = true
		}
		config := fmt.Sprintf("virtio0: vms:vm-%d-disk-0\n", 100+w)
		for each := range disks {
			config += fmt.Sprintf("scsi%d: vms:vm-9999-pvc-%[1]d,backup=0\n", each)
		}
		file := fmt.Sprintf("nodes/node%d/qemu-server/%d.conf", w%3+1, 100+w)
		k.writeProxmox(file+".new", config)
		k.must(os.Rename(k.proxmox.String()+"/"+file+".new", k.proxmox.String()+"/"+file))
	}
}

// Goal: 200 persistent volumes and their workers get each point while disks are moved, created and freed. One disk
// returns from a point or the trash while the others stay active.
func TestStandalone_PersistentVolumes(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k, ctx := newKubernetes(t, 200), t.Context()
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
		k.protect(control.ProtectRequest{Keep: "last=3", EverySec: 60})
		for n, end := 200, time.Now().Add(230*time.Second); time.Now().Before(end); n++ {
			k.write(claimPath(n), "old")
			k.move(n, 0)
			k.move(20+n%100, n/7%workers)
			time.Sleep(time.Second)
			k.move(n, -1)
			k.free(claimPath(n))
		}
		for _, id := range []string{"100", "101", "109", "9999"} {
			if g := k.guest(id); len(g.Points) != 3 || g.Unprotected != "" || id == "9999" && g.Points[2].Disks < 200 || id != "9999" && g.Points[2].Disks != 1 {
				t.Fatalf("guest %s: %+v", id, g)
			}
		}
		k.protect(control.ProtectRequest{Guest: "9999", Off: true})
		for _, n := range []int{0, 10, 190} {
			k.write(claimPath(n), "new")
		}
		one := control.RestoreRequest{Guest: "9999", Disk: text.Name(claimPath(190))}
		for _, state := range []string{"attached", "open"} {
			if _, err := k.service(3).Restore(ctx, one); !errors.Is(err, replica.ErrImageInUse) {
				t.Fatalf("a disk that is %s: %v", state, err)
			}
			k.move(190, -1)
			k.users = []image.User{{}}
		}
		k.users = nil
		one.From = k.restore(one).Undo
		k.move(190, 0)
		k.expect(claimPath(190), "old")
		k.move(190, -1)
		k.restore(one)
		k.move(190, 0)
		k.expect(claimPath(190), "new")

		k.move(10, -1)
		k.free(claimPath(10))
		if done := k.restore(control.RestoreRequest{Guest: "9999", Disk: text.Name(claimPath(10))}); len(done.Disks) != 1 {
			t.Errorf("from the trash: %+v", done)
		}
		k.expect(claimPath(10), "new")
		k.expect(claimPath(0), "new")
		for n := range 200 {
			if state, err := k.Node(1).ImageState(ctx, "vms", claimPath(n)); err != nil || n != 10 && len(state.Writers) != 1 {
				t.Errorf("disk %d: %+v, %v", n, state, err)
			}
		}
		time.Sleep(time.Minute)
		if g := k.guest("101"); g.Points[len(g.Points)-1].Disks == 1 {
			t.Errorf("disks without a schedule of their own are not in their worker's point: %+v", g)
		}
	})
}

// Goal: a disk that is freed after the listing costs no point, and the whole number can be restored. The batches
// of an interrupted point are no point, and are deleted.
func TestStandalone_Batches(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for _, count := range []int{3, volume.MaxTogether + 3} {
		synctest.Test(t, func(t *testing.T) {
			s, ctx := newSite(t, 1, true), t.Context()
			for n := range count {
				s.write(claimPath(n), "old")
			}
			g, err := s.service(1).findProtectable(ctx, control.CreatePointRequest{Guest: "9999"})
			s.must(err)
			s.free(claimPath(1))
			home := s.service(1).homeOf(g)
			p, err := home.takePoint(ctx, g, "", "")
			s.must(err)
			const interrupted = "point=9999-20000101T000000Z-00000000-1v"
			_, err = home.snapshotInBatches(ctx, interrupted, g.Disks[:1])
			s.must(err)
			if points := s.guest("9999").Points; len(points) != 1 || points[0].Disks != count-1 {
				t.Fatalf("points: %+v", points)
			}
			s.write(claimPath(count-1), "new")
			s.restore(control.RestoreRequest{Guest: "9999", From: p.ID})
			s.expect(claimPath(count-1), "old")
			if count == 3 {
				s.protect(control.ProtectRequest{Keep: "last=1", EverySec: 60})
				time.Sleep(remainsTime + 2*time.Minute)
				if left, err := home.Snapshots(ctx, interrupted); err != nil || len(left) > 0 {
					t.Errorf("%d snapshots are left: %v", len(left), err)
				}
			}
		})
	}
}

// Goal: only a change of a guest's own disks discards the point that was taken meanwhile.
func TestStandalone_ChangeKeepsPoint(t *testing.T) {
	for _, c := range []struct {
		before Guest
		added  string
		keeps  bool
	}{{Guest{ID: "100"}, claimPath(0), true}, {Guest{ID: "100"}, diskPath(100, 1), false}, {Guest{ID: "9999", standalone: true}, claimPath(0), true}} {
		now := c.before
		if now.add(Disk{Path: text.Name(c.added)}); now.hasSameDisks(c.before) != c.keeps {
			t.Errorf("guest %s gets %s: want its point kept: %t", now.ID, c.added, c.keeps)
		}
	}
}

// Goal: a disk that is attached by one ID, and unused by the other, is in the point. A restore lists it once.
func TestRestore_DiskWithTwoIDs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 1, true)
		s.writeProxmox("storage.cfg", "trinas: vms\n\ttrinas-mode block\n")
		s.write(diskPath(100, 0), "old")
		s.writeProxmox("nodes/node1/qemu-server/100.conf",
			"ide2: vms:100/vm-100-cloudinit.raw,media=cdrom\nunused0: vms:vm-100-disk-0\nvirtio0: vms:100/vm-100-disk-0.raw\n")
		_, err := s.service(1).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"})
		s.must(err)
		for _, as := range []string{"", "900"} {
			done := s.restore(control.RestoreRequest{Guest: "100", As: as})
			if want := fmt.Sprintf("ide2: vms:vm-%s-cloudinit,media=cdrom\nvirtio0: vms:vm-%[1]s-disk-0\n", done.Guest); string(done.Config.Text) != want {
				t.Errorf("guest %s has:\n%s", done.Guest, done.Config.Text)
			}
		}
	})
}
