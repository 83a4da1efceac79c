package imageusers

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"trinas/test/seeds"
)

// Goal: once a guest has started elsewhere, its old copy changes none of its disks in any volume, and a fenced copy
// stays fenced. No other copy ever loses a disk, and a start is neither refused nor slow without a cause.
//
// Method: three guests have a disk in each of two volumes, and two of them share a third disk. They are started,
// stopped, migrated, backed up and cloned by the calls that Proxmox makes. Their configurations move while they run.
// Starts fail, nodes are cut off, primaries restart, and long times pass. With an even seed, node 3 answers and
// activates as release 0.7.0 does. After each step, every copy writes all of its disks.
func TestSim_Starts(t *testing.T) {
	t.Parallel()
	seeds.Each(t, 2, 6, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			m := &startModel{site: newSite(t, seed), rng: rand.New(rand.NewPCG(seed, 0))}
			m.hosts[2].isOlder = seed%2 == 0
			shared := m.newDisk("a", 9999)
			m.newGuest(100, m.anyHost(), m.newDisk("a", 100), m.newDisk("b", 100))
			m.newGuest(101, m.anyHost(), m.newDisk("a", 101), m.newDisk("b", 101), shared)
			m.newGuest(102, m.anyHost(), shared, m.newDisk("a", 102), m.newDisk("b", 102))
			steps := []func(*testGuest){m.start, m.start, m.start, m.failStart, m.stop, m.migrate, m.backUp, m.clone,
				m.moveConfig, m.moveConfig, m.recover, m.killCopy, m.restartPrimary}
			for i := 0; i < 150 && !t.Failed(); i++ {
				steps[m.rng.IntN(len(steps))](m.guests[m.rng.IntN(len(m.guests))])
				if m.writeAll(); i == 75 {
					time.Sleep(11 * time.Minute)
				}
			}
		})
	})
}

type startModel struct {
	*site
	rng    *rand.Rand
	copies []*guestCopy
	cutOff *testHost
}

// guestCopy is a running guest.
type guestCopy struct {
	guest    *testGuest
	host     *testHost
	atRisk   bool               // it may be fenced: its configuration has left it, or its node was cut off
	mustFail map[*testDisk]bool // it has been fenced, or its guest has started elsewhere
}

func (m *startModel) anyHost() *testHost { return m.hosts[m.rng.IntN(len(m.hosts))] }

func (m *startModel) otherHost(h *testHost) *testHost {
	return m.hosts[(int(h.id)+m.rng.IntN(2))%len(m.hosts)]
}

func (m *startModel) copyOf(g *testGuest, h *testHost) *guestCopy {
	for _, c := range m.copies {
		if c.guest == g && c.host == h {
			return c
		}
	}
	return nil
}

func (m *startModel) writeAll() {
	for _, c := range m.copies {
		for _, d := range c.guest.disks {
			switch written := m.write(c.host, d); {
			case written && c.mustFail[d]:
				m.t.Errorf("the old copy of guest %d on %s has written %s", c.guest.id, c.host, d)
			case !written && !c.atRisk:
				m.t.Errorf("guest %d on %s cannot write %s", c.guest.id, c.host, d)
			case !written:
				c.mustFail[d] = true
			}
		}
	}
}

// activate is PVE::Storage::activate_volumes. It reports whether that has succeeded.
func (m *startModel) activate(g *testGuest, h *testHost, task string, source *testHost) bool {
	for _, d := range g.disks {
		began := time.Now()
		err := h.activate(d, task, source)
		m.t.Logf("%s of guest %d on %s activates %s: %v", task, g.id, h, d, err)
		if took := time.Since(began); took > 500*time.Millisecond {
			m.t.Errorf("that took %s", took)
		}
		if err != nil {
			if !m.hasObstacle(h, d) {
				m.t.Errorf("no old copy justifies that refusal")
			}
			return false
		}
		for _, c := range m.copies {
			if c.host == h && h.isOlder { // that release does not look for fenced guests
				delete(c.mustFail, d)
			}
		}
	}
	return true
}

// hasObstacle reports whether a disk has an old copy that cannot be fenced: its node needs the disk.
func (m *startModel) hasObstacle(h *testHost, d *testDisk) bool {
	return slices.ContainsFunc(m.copies, func(c *guestCopy) bool {
		return c.atRisk && slices.Contains(c.guest.disks, d) && c.host != m.cutOff && (c.host == h || m.needs(c.host, d))
	})
}

func (m *startModel) needs(h *testHost, d *testDisk) bool {
	return slices.ContainsFunc(m.guests, func(g *testGuest) bool {
		return (g.home == h || g.lock == "migrate") && slices.Contains(g.disks, d)
	})
}

// deactivate is PVE::Storage::deactivate_volumes. The plugin leaves out the disks that are still open.
func (m *startModel) deactivate(g *testGuest, h *testHost) {
	for _, d := range g.disks {
		if !slices.ContainsFunc(m.copies, func(c *guestCopy) bool { return c.host == h && slices.Contains(c.guest.disks, d) }) {
			m.must(h.agent.Load().Deactivate(context.Background(), d.volume, d.path))
		}
	}
}

func (m *startModel) launch(g *testGuest, h *testHost) *guestCopy {
	c := &guestCopy{guest: g, host: h, mustFail: map[*testDisk]bool{}}
	m.copies = append(m.copies, c)
	m.setRunning(g, h, true)
	return c
}

func (m *startModel) end(c *guestCopy) {
	m.t.Logf("guest %d ends on %s", c.guest.id, c.host)
	m.copies = slices.DeleteFunc(m.copies, func(other *guestCopy) bool { return other == c })
	m.setRunning(c.guest, c.host, false)
}

// start follows PVE::QemuServer::vm_start_nolock.
func (m *startModel) start(g *testGuest) { m.startFor("qmstart", g) }

func (m *startModel) startFor(task string, g *testGuest) {
	if m.copyOf(g, g.home) != nil {
		return
	}
	if !m.activate(g, g.home, task, nil) {
		m.deactivate(g, g.home)
		return
	}
	for _, c := range m.copies {
		for _, d := range g.disks {
			// Release 0.7.0 fences only unreachable nodes, and does not say which guests use its mount.
			undetected := g.home.isOlder || c.host.isOlder && m.needs(c.host, d)
			if c.guest == g && (c.host == m.cutOff || !undetected) {
				c.mustFail[d] = true
			}
		}
	}
	m.launch(g, g.home)
}

func (m *startModel) failStart(g *testGuest) {
	if m.copyOf(g, g.home) == nil {
		m.activate(g, g.home, "qmstart", nil)
		m.deactivate(g, g.home)
	}
}

// stop follows PVE::QemuServer::vm_stop_cleanup.
func (m *startModel) stop(g *testGuest) {
	if c := m.copyOf(g, g.home); c != nil {
		m.end(c)
		m.deactivate(g, g.home)
	}
}

// killCopy is how an admin ends an old copy. It deactivates nothing.
func (m *startModel) killCopy(*testGuest) {
	for _, c := range slices.Clone(m.copies) {
		if c.atRisk && m.rng.IntN(3) > 0 {
			m.end(c)
		}
	}
}

// migrate follows PVE::QemuMigrate. Another guest starts meanwhile, and one migration in four fails.
func (m *startModel) migrate(g *testGuest) {
	leaving, target := m.copyOf(g, g.home), m.otherHost(g.home)
	if leaving == nil || leaving.atRisk || m.copyOf(g, target) != nil {
		return
	}
	m.configure(g, g.home, "migrate")
	defer func() { m.configure(g, g.home, "") }()
	if !m.activate(g, target, "qmstart", g.home) {
		m.deactivate(g, target)
		return
	}
	arriving := m.launch(g, target)
	m.start(m.guests[m.rng.IntN(len(m.guests))])
	if m.writeAll(); m.rng.IntN(4) == 0 {
		leaving = arriving
	} else {
		m.configure(g, target, "migrate")
	}
	m.end(leaving)
	m.deactivate(g, leaving.host)
}

// backUp follows PVE::VZDump::QemuServer. That launches a stopped guest, which qm start may then resume.
func (m *startModel) backUp(g *testGuest) {
	m.configure(g, g.home, "backup")
	if m.activate(g, g.home, "vzdump", nil) {
		m.startFor("vzdump", g)
	}
	m.configure(g, g.home, "")
}

// clone follows clone_vm in PVE::API2::Qemu, or an import from the guest's disks on any node. Both leave them active.
func (m *startModel) clone(g *testGuest) { m.activate(g, m.anyHost(), "qmclone", nil) }

// moveConfig is an offline migration, or the step of an admin who takes a node for dead.
func (m *startModel) moveConfig(g *testGuest) {
	if c := m.copyOf(g, g.home); c != nil {
		c.atRisk = true
	}
	m.configure(g, m.otherHost(g.home), "")
}

// recover is HA's recovery from a node whose watchdog has not worked.
func (m *startModel) recover(g *testGuest) {
	m.t.Logf("%s is cut off", g.home)
	m.cutOff = g.home
	m.cluster.Net.Isolate(m.cutOff.id)
	for _, c := range m.copies {
		c.atRisk = c.atRisk || c.host == m.cutOff
	}
	time.Sleep(15 * time.Second)
	m.moveConfig(g)
	if m.rng.IntN(2) == 0 {
		m.start(g)
	} else if m.copyOf(g, g.home) == nil && m.activate(g, g.home, "qmstart", nil) {
		if old := m.copyOf(g, m.cutOff); old != nil {
			old.mustFail[g.disks[1]] = true // although the start fails
		}
		m.deactivate(g, g.home)
	}
	m.cluster.Net.Rejoin(m.cutOff.id)
	m.cutOff = nil
	time.Sleep(8 * time.Second)
}

func (m *startModel) restartPrimary(g *testGuest) {
	h := m.hosts[m.cluster.Primary(g.disks[m.rng.IntN(2)].id)-1]
	m.t.Logf("%s restarts", h)
	m.cluster.Restart(h.id)
	m.startAgent(h)
	time.Sleep(5 * time.Second)
}
