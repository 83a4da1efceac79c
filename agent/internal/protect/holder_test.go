package protect

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica/volume"
)

func TestIdentity_Same(t *testing.T) {
	const (
		uuid1, uuid2 = "smbios1: uuid=11111111-1111-1111-1111-111111111111\n", "smbios1: uuid=22222222-2222-2222-2222-222222222222\n"
		mac1, mac2   = "net0: name=eth0,hwaddr=BC:24:11:00:00:01,type=veth\n", "net1: virtio=bc:24:11:00:00:02\n"
	)
	of := func(text string, files ...volume.FileID) Identity {
		return IdentityOf(&pve.GuestConfig{Kind: "vm", Text: []byte(text)}, files)
	}
	for what, c := range map[string]struct {
		a, b Identity
		same bool
	}{
		"restored and renamed":       {of(uuid1+mac1+"name: a", 1), of(uuid1+mac2+"name: b", 2), true},
		"created with the same name": {of(uuid1+"name: a", 1), of(uuid2+"name: a", 2), false},
		"edited":                     {of(uuid1+mac1, 1, 2), of(uuid2+mac2, 2), true},
		"a further interface":        {of(mac1, 1), of(mac2+mac1, 2), true},
		"a new container":            {of(mac1+"name: a", 1), of(mac2+"name: a", 2), false},
		"only names":                 {of("name: a", 1), of("name: b", 2), false},
		"just reserved":              {of(uuid1+"name: a", 1), of("lock: create"), true},
		"another type":               {of("", 1), Identity{Kind: "ct"}, false},
		"without Proxmox":            {IdentityOf(nil, []volume.FileID{1}), IdentityOf(nil, []volume.FileID{2}), true},
		"a disk that was left over":  {of(uuid1, 1), IdentityOf(nil, []volume.FileID{2}), false},
	} {
		if c.a.Same(c.b) != c.same || c.b.Same(c.a) != c.same {
			t.Errorf("%s: %+v", what, c)
		}
	}
}

// Goal: a new guest never gets the tag of a former one.
func TestUnusedTag(t *testing.T) {
	draws := []string{"ab4e", "c245", "4115"}
	tag := unusedTag([]holder{{}, {tag: "c245"}, {tag: "ab4e"}}, func() (next string) {
		next, draws = draws[0], draws[1:]
		return next
	})
	if tag != "4115" {
		t.Errorf("the new tag is %q", tag)
	}
}

func vmFile(id int) string { return fmt.Sprintf("nodes/node1/qemu-server/%d.conf", id) }

// configure writes the configuration of a VM, whose UUID follows from its name.
func (s *site) configure(id int, name, storage, more string) {
	s.writeProxmox(vmFile(id), fmt.Sprintf("name: %s\nsmbios1: uuid=%036x\nscsi0: %s:%d/vm-%[4]d-disk-0.raw\n%s", name, name, storage, id, more))
}

// create is qm create. The disk holds the guest's name.
func (s *site) create(id int, name string) {
	s.write(diskPath(id, 0), name)
	s.configure(id, name, "fast", "")
}

func (s *site) destroy(id int) {
	s.free(diskPath(id, 0))
	s.must(os.Remove(filepath.Join(string(s.proxmox), vmFile(id))))
}

// troubled returns the guests that a check names.
func (s *site) troubled(check string) (guests []string) {
	for _, p := range s.service(s.Primary(s.vol)).Problems() {
		if p.Check == check {
			guests = append(guests, strings.Fields(p.Guests)...)
		}
	}
	return guests
}

func (s *site) expectTroubled(check string, want ...string) {
	s.t.Helper()
	if got := s.troubled(check); !slices.Equal(got, want) {
		s.t.Errorf("%s names the guests %v, want %v", check, got, want)
	}
}

func (s *site) protection() control.VolumeProtection {
	s.t.Helper()
	p, err := s.service(3).Protection(s.t.Context(), "vms", "", true)
	s.must(err)
	return p.Volumes[0]
}

// Goal: a new guest with an old number gets points of its own at once, and inherits no exception. The
// old guest keeps its points and its name, and comes back only if the admin says so.
func TestPoints_ReusedNumber(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 5001, true)
		s.create(100, "oldshop")
		s.create(102, "exempt")
		s.protect(control.ProtectRequest{Guest: "102", Off: true})
		s.protect(control.ProtectRequest{Keep: "daily=1"})
		time.Sleep(time.Minute)
		old, destroyed := s.guest("100").Points[0].ID, time.Now()
		for _, id := range []int{100, 102} {
			s.destroy(id)
			s.create(id, "newmail")
		}
		time.Sleep(time.Minute)

		p := s.protection()
		if len(p.Former) != 1 || p.Former[0].Name != "oldshop" || p.Former[0].Points[0].ID != old || p.Former[0].RemovedAt.Sub(destroyed).Abs() > time.Second {
			t.Fatalf("the former guests are %+v", p.Former)
		}
		for _, g := range p.Guests {
			if g.Name != "newmail" || g.PointCount != 1 || g.Points[0].ID == old {
				t.Errorf("%+v", g)
			}
		}
		if trash, err := s.service(1).Trash(t.Context(), "vms"); err != nil || trash[0].Name != "oldshop" {
			t.Errorf("the trash has %+v, %v", trash, err)
		}
		s.expectTroubled("exception-unused", "102")
		s.protect(control.ProtectRequest{Guest: "102", Inherit: true})

		s.refused(control.RestoreRequest{Guest: "100", From: old}, "another guest (newmail)")
		done := s.restore(control.RestoreRequest{Guest: "100", From: old, Replace: true})
		s.writeProxmox(vmFile(100), string(done.Config.Text))
		s.expect(diskPath(100, 0), "oldshop")
		time.Sleep(time.Minute)
		if p = s.protection(); p.Guests[0].Name != "oldshop" || p.Guests[0].Points[0].ID != old || p.Former[0].PointCount != 2 {
			t.Errorf("after the restore: %+v", p)
		}
		s.expectTroubled("exception-unused")
	})
}

// Goal: a guest that moves away or stays locked is a problem, until it gets points again or the admin
// excepts it. It does not count as destroyed.
func TestPoints_LostProtection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 5002, true)
		bulk := s.addBulk()
		for id := 100; id <= 102; id++ {
			s.create(id, "shop")
		}
		s.configure(102, "shop", "fast", "lock: create\n")
		s.protect(control.ProtectRequest{Keep: "daily=1"})
		time.Sleep(time.Minute)
		bulk.write(diskPath(100, 0), "shop")
		s.configure(100, "shop", "bulk", "")
		s.free(diskPath(100, 0))
		s.configure(101, "shop", "local-lvm", "unused0: fast:101/vm-101-disk-0.raw\n")
		time.Sleep(time.Minute)
		s.expectTroubled("guest-unprotected", "100", "101")
		if g := s.protection().Guests; g[0].Removed || !g[0].Moved || !strings.Contains(g[1].Unprotected, "storage local-lvm") || g[2].Lock != "create" {
			t.Errorf("%+v", g)
		}
		if deleted, err := s.service(1).EmptyTrash(t.Context(), "vms", ""); err != nil || deleted.Points > 0 {
			t.Errorf("emptying the trash deletes %+v, %v", deleted, err)
		}
		bulk.protect(control.ProtectRequest{Keep: "daily=1"})
		s.protect(control.ProtectRequest{Guest: "101", Off: true})
		time.Sleep(time.Minute)
		s.expectTroubled("guest-unprotected")
		if !testing.Short() {
			time.Sleep(lockedTooLong)
			s.expectTroubled("guest-unprotected", "102")
		}
	})
}

// tenants are guests that are created, destroyed and moved at random.
type tenants struct {
	*site
	rng     *rand.Rand
	created int
	names   map[int]string    // of the present guests
	moved   map[int]bool      // to a storage without points
	known   map[string]string // by name: the number of each guest that has had a point
}

func newTenants(s *site, rng *rand.Rand) *tenants {
	return &tenants{site: s, rng: rng, names: map[int]string{}, moved: map[int]bool{}, known: map[string]string{}}
}

func (c *tenants) step() {
	c.await("a primary", func() error {
		p, err := c.service(3).Protection(c.t.Context(), "vms", "", false)
		for _, v := range p.Volumes {
			for _, g := range v.Guests {
				if g.Name != "" && g.PointCount > 0 {
					c.known[g.Name] = g.Guest
				}
			}
		}
		return err
	})
	id := 200 + c.rng.IntN(2)
	name := c.names[id]
	switch {
	case name != "" && c.rng.IntN(3) == 0:
		c.moved[id] = !c.moved[id]
		c.configure(id, name, map[bool]string{true: "local-lvm", false: "fast"}[c.moved[id]], "")
		return
	case name != "":
		c.destroy(id)
	}
	c.created++
	c.names[id], c.moved[id] = fmt.Sprint("tenant", c.created), false
	c.create(id, c.names[id])
}

func (c *tenants) await(what string, try func() error) {
	for began := time.Now(); try() != nil; time.Sleep(time.Second) {
		if time.Since(began) > time.Minute {
			c.t.Fatalf("waiting for %s: %v", what, try())
		}
	}
}

// check has the clocks jump, and then checks that each guest has the protection that was asked for,
// or that health says that it has not. No guest that has had a point may have lost its last one.
func (c *tenants) check() {
	for _, ahead := range []time.Duration{time.Duration(c.rng.IntN(2)*2-1) * 400 * day, 0} {
		c.ahead.Store(int64(ahead))
		c.step()
		time.Sleep(70 * time.Second)
	}
	p, unprotected := c.protection(), c.troubled("guest-unprotected")
	all := slices.Concat(p.Guests, p.Former)
	named := func(name string) control.GuestProtection {
		if at := slices.IndexFunc(all, func(g control.GuestProtection) bool { return g.Name == name }); at >= 0 {
			return all[at]
		}
		return control.GuestProtection{}
	}
	for id, name := range c.names {
		g, warned := named(name), slices.Contains(unprotected, strconv.Itoa(id))
		if current := time.Since(g.NewestPoint).Abs() < 2*time.Minute; c.moved[id] && g.PointCount > 0 && !warned || !c.moved[id] && (!current || warned) {
			c.t.Errorf("%s (moved: %v, warned: %v) is %+v", name, c.moved[id], warned, g)
		}
	}
	as := 9000
	for _, name := range slices.Sorted(maps.Keys(c.known)) {
		g := named(name)
		if as++; len(g.Points) == 0 {
			c.t.Errorf("%s has lost its points", name)
			continue
		}
		c.restore(control.RestoreRequest{Guest: c.known[name], From: g.Points[len(g.Points)-1].ID, As: strconv.Itoa(as)})
		c.expect(diskPath(as, 0), name)
	}
}
