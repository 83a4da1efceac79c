package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

const (
	modelReserveMiB = 64 // more than all old data, so that a node can be beyond saving
	modelSpareMiB   = 16 // beyond the reserve or below the quota, at first
	oldItemMiB      = 6
	oldItems        = 6
	lastItemMiB     = 18 // more than a guest writes before its primary learns of a full pool
)

// Goal: both sides of the rule for space.
//
//   - No guest gets an error or waits for 30 s, and no replica is lost, while deleting permitted old data prevents that.
//   - Nothing is deleted that frees nothing, for an absent node, for a brief use, or for a node that it cannot save. The
//     oldest goes first, in whichever volume, and no more than is needed.
//   - Nothing goes before the warning's threshold, and the commands that make space answer on a full cluster.
//
// Method: each case is one way to run short. The seed chooses the nodes, the volumes, the kinds of old data, the pace,
// the handovers and --when-full.
func TestSim_Space(t *testing.T) {
	t.Parallel()
	for i, cause := range []string{"equal-disks", "smaller-disk", "quota", "growing-program", "lasting-program"} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			seeds.Each(t, 1, 2, func(t *testing.T, seed uint64) {
				synctest.Test(t, func(t *testing.T) {
					m := newSpaceModel(t, seed, uint64(i), cause)
					for _, phase := range []func(){m.passingShortages, m.lastingShortage, m.exhaust, m.makeSpace} {
						if !t.Failed() {
							phase()
						}
					}
				})
			})
		})
	}
}

type spaceModel struct {
	*Cluster
	rng       *rand.Rand
	cause     string
	dataNodes uint64
	volumes   []guestDir // guests write to the first
	holders   []uint64   // of its replicas
	limited   []uint64   // the nodes that run short; they hold all volumes

	permitted []string // the files of the old data that may go, in that order
	protected []string // those of the snapshots that must stay
	big       volume.Attr
	bigMiB    uint64
	light     volume.Attr
	lightEnd  uint64
}

func newSpaceModel(t *testing.T, seed, variant uint64, cause string) *spaceModel {
	m := &spaceModel{rng: rand.New(rand.NewPCG(seed, variant)), cause: cause, dataNodes: 2 + (seed+variant)%4}
	m.Cluster = New(t, seed, int(m.dataNodes), largeEntries, func(o *replica.Options) { o.LogBytes, o.ReserveBytes = 16*mib, modelReserveMiB*mib })
	if m.dataNodes == 2 {
		m.addWitness(0)
	}
	m.volumes = []guestDir{m.guestDir("v")}
	if m.rng.IntN(3) > 0 {
		m.volumes = append(m.volumes, m.guestDir("w"))
	}
	time.Sleep(3 * time.Second)
	m.holders = m.holdersOf(0)
	m.limited = slices.DeleteFunc(m.holdersOf(len(m.volumes)-1), func(id uint64) bool { return !slices.Contains(m.holders, id) })
	if cause != "equal-disks" {
		m.limited = m.limited[m.rng.IntN(len(m.limited)):][:1]
	}
	v := m.volumes[0]
	m.big, m.light = v.change(volume.Op{Kind: volume.Create, Name: "big.raw"}), v.change(volume.Op{Kind: volume.Create, Name: "light"})
	m.createOldData()
	for range 4 { // the logs reach their size
		v.write("scratch", 8*mib)
	}
	time.Sleep(30 * time.Second)
	if cause == "quota" {
		m.limited = nil
		m.must(m.setQuota(1, m.status(1).Volumes[0].UsedBytes+modelSpareMiB*mib, false))
	}
	for _, id := range m.limited {
		m.LimitFreeSpace(id, (modelReserveMiB+modelSpareMiB)*mib)
	}
	t.Logf("%d data nodes, %d volumes; v is on %v, and %v are limited; %v may go", m.dataNodes, len(m.volumes), m.holders, m.limited, m.permitted)
	time.Sleep(25 * time.Second)
	return m
}

func (m *spaceModel) holdersOf(index int) []uint64 {
	names := m.status(1).Volumes[index].DataNodes()
	return slices.DeleteFunc(nodesUpTo(m.dataNodes), func(id uint64) bool { return !slices.Contains(names, fmt.Sprint("node", id)) })
}

func (m *spaceModel) anyHolder() uint64 { return m.holders[m.rng.IntN(len(m.holders))] }

func (m *spaceModel) createOldData() {
	v := m.volumes[0]
	v.write("unchanged", mib)
	v.point("unchanged", "point=100-useless")
	v.write("user", mib)
	v.point("user", "before-update")
	v.write("user", mib)
	m.protected = []string{"unchanged", "user"}
	pausing := m.volumes[m.rng.IntN(len(m.volumes))].name
	if m.rng.IntN(3) == 0 {
		m.must(m.Node(1).ChangeSetting(m.t.Context(), pausing, replica.WhenFullSetting, replica.KeepPoints))
	} else {
		pausing = ""
	}
	var points []string
	for i := 0; len(m.permitted)+len(points) < oldItems; i++ {
		g, name, list := m.volumes[m.rng.IntN(len(m.volumes))], fmt.Sprint(i, ".raw"), &m.permitted
		isPoint, size := m.rng.IntN(2) == 0, oldItemMiB*mib
		if len(m.permitted)+len(points) == oldItems-1 {
			isPoint, size = len(points) > 0, lastItemMiB*mib
		}
		if isPoint {
			list = &points
		}
		if isPoint && g.name == pausing || m.cause == "quota" && g.name != v.name {
			if list, size = &m.protected, oldItemMiB*mib; len(m.protected) > 3 {
				continue
			}
		}
		if *list = append(*list, name); !isPoint {
			g.trashed(name, size)
			continue
		}
		g.write(name, size)
		g.point(name, fmt.Sprint("point=100-", i))
		g.write(name, size)
	}
	m.permitted = append(m.permitted, points...)
}

// snapshots lists those of all volumes by their files, as a command on a node would.
func (m *spaceModel) snapshots(node uint64) map[string]string {
	ctx, cancel := context.WithTimeout(m.t.Context(), 10*time.Second)
	defer cancel()
	all := map[string]string{}
	for _, g := range m.volumes {
		list, err := m.Node(node).Snapshots(ctx, g.name, "", true)
		if err != nil {
			m.t.Fatalf("node %d does not list the snapshots of %s: %v", node, g.name, err)
		}
		for _, s := range list {
			all[string(s.Path)[len("images/100/"):]] = s.Name
		}
	}
	return all
}

// expectDeleted checks that only the first of the permitted items are gone.
func (m *spaceModel) expectDeleted(when string, least, most int) {
	m.t.Helper()
	left := slices.Sorted(maps.Keys(m.snapshots(m.Primary(m.volumes[0].vol))))
	gone := len(m.permitted) + len(m.protected) - len(left)
	if gone < least || gone > most || !slices.Equal(left, slices.Sorted(slices.Values(slices.Concat(m.protected, m.permitted[gone:])))) {
		m.t.Errorf("%s, %v are left; want %d to %d of %v gone", when, left, least, most, m.permitted)
	}
}

func (m *spaceModel) write(node uint64, f volume.Attr, off uint64, data []byte, most time.Duration) volume.Errno {
	began := time.Now()
	res, err := m.Do(node, m.volumes[0].vol, writeOp(f, off, data), 2*time.Minute)
	if took := time.Since(began); err != nil || took > most {
		m.t.Errorf("a write has waited for %s: %v", took, err)
	}
	return res.Err
}

// grow returns the first refusal.
func (m *spaceModel) grow(mibs int, pause, mostWait time.Duration) volume.Errno {
	for node := m.anyHolder(); mibs > 0 && !m.t.Failed(); mibs, m.bigMiB = mibs-1, m.bigMiB+1 {
		time.Sleep(pause)
		if errno := m.write(node, m.big, m.bigMiB*mib, mibOf(1), mostWait); errno != volume.OK {
			return errno
		}
	}
	return volume.OK
}

// every repeats a step in the background, until stop returns.
func (m *spaceModel) every(interval time.Duration, step func()) (stop func()) {
	ctx, cancel := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for sleep(ctx, interval) == nil && !m.t.Failed() {
			step()
		}
	})
	return func() { cancel(); running.Wait() }
}

func (m *spaceModel) startLightGuest(node uint64) (stop func()) {
	return m.every(time.Second, func() {
		m.lightEnd += blockBytes
		if errno := m.write(node, m.light, m.lightEnd, pattern(1)[:blockBytes], 29*time.Second); errno != volume.OK {
			m.t.Errorf("the light guest gets errno %d", errno)
		}
	})
}

// take is another program that uses space on the limited nodes, or returns it.
func (m *spaceModel) take(bytes int64) {
	for _, id := range m.limited {
		space, err := m.nodes[id-1].disk.FS().Space()
		m.must(err)
		m.nodes[id-1].disk.SetSpace(int64(space.TotalBytes) - bytes)
	}
}

// logBytes returns the size of the log on the first limited node, or 0.
func (m *spaceModel) logBytes() (sum int64) {
	if len(m.limited) == 0 {
		return 0
	}
	fsys := m.nodes[m.limited[0]-1].disk.FS()
	for _, name := range filesBelow(fsys, "log") {
		if info, err := fsys.Stat(name); err == nil { // otherwise the agent has just removed it
			sum += info.SizeBytes
		}
	}
	return sum
}

// blocksWrites reports whether the volume is full once its limit is reached.
func (m *spaceModel) blocksWrites() bool { return len(m.limited) != 1 || m.dataNodes == 2 }

func (m *spaceModel) passingShortages() {
	absent := m.rng.IntN(len(m.holders))
	defer m.startLightGuest(m.holders[(absent+1)%len(m.holders)])()
	m.Crash(m.holders[absent])
	time.Sleep(30 * time.Second)
	m.Start(m.holders[absent])
	time.Sleep(25 * time.Second)
	m.expectDeleted("after a node's absence", 0, 0)

	brief := int64(modelSpareMiB+m.rng.IntN(modelReserveMiB*3/4)) * mib
	m.take(brief)
	time.Sleep(time.Duration(1+m.rng.IntN(15)) * time.Second)
	m.take(-brief)
	time.Sleep(25 * time.Second)
	m.expectDeleted("after a brief use", 0, 0)

	if !m.blocksWrites() {
		const hopeless = (modelSpareMiB + modelReserveMiB - 8) * mib
		m.take(hopeless)
		time.Sleep(time.Minute)
		m.snapshots(m.limited[0])
		m.take(-hopeless)
		time.Sleep(25 * time.Second)
		m.expectDeleted("beside a node that is far too small", 0, 0)
	}
}

// lastingShortage uses up the spare space, and that of three old items.
func (m *spaceModel) lastingShortage() {
	const needMiB = modelSpareMiB + 3*oldItemMiB - 3
	defer m.startLightGuest(m.anyHolder())()
	logBefore, logPeak := m.logBytes(), int64(0)
	stopSampling := m.every(250*time.Millisecond, func() { logPeak = max(logPeak, m.logBytes()) })
	if turn := 0; m.rng.IntN(2) == 0 {
		defer m.every(7*time.Second, func() {
			turn++
			_ = m.Node(1).Transfer(m.t.Context(), "v", fmt.Sprint("node", m.holders[turn%len(m.holders)])) // a full node may refuse
		})()
	}
	switch m.cause {
	case "growing-program":
		for range 2 * needMiB {
			m.take(mib / 2)
			time.Sleep(time.Second)
		}
	case "lasting-program":
		m.take(needMiB * mib)
	default:
		pause := []time.Duration{25 * time.Millisecond, time.Second}[m.rng.IntN(2)]
		errno := m.grow(modelSpareMiB/2, pause, 5*time.Second)
		if m.expectDeleted("at the warning", 0, 0); m.cause == "quota" {
			m.mustReport(1, replica.Warning, "volume-near-quota", "")
		}
		if errno = max(errno, m.grow(needMiB-modelSpareMiB/2, pause, 10*time.Second)); errno != volume.OK {
			m.t.Errorf("a guest gets errno %d while old data could go", errno)
		}
	}
	time.Sleep(45 * time.Second)
	stopSampling()
	most := oldItems - 1
	if logPeak-logBefore >= 2*oldItemMiB*mib { // the end of each merge goes through the log, which is much beside such small items
		most++
	}
	m.expectDeleted("after the shortage", 2, most)
	st := m.status(1)
	for _, p := range st.Health.Problems {
		if p.Check == "node-full" || p.Check == "replica-behind" {
			m.t.Errorf("a replica is lost while old data could go: %+v", p)
		}
	}
	m.mustReport(1, replica.Warning, "space-released", "")
}

// exhaust writes more than all old data can make space for.
func (m *spaceModel) exhaust() {
	m.Net.SetDelay(5 * time.Millisecond) // the guest now outruns the merges
	defer m.every(100*time.Millisecond, m.expectOldDataGoesFirst)()
	if errno := m.grow(modelReserveMiB+modelSpareMiB, 5*time.Millisecond, 29*time.Second); (errno == volume.ENOSPC) != m.blocksWrites() {
		m.t.Errorf("the last write has errno %d", errno)
	}
	m.expectDeleted("on a full volume", oldItems, oldItems)
}

// expectOldDataGoesFirst fails if a node is about to reject entries while permitted old data is left.
func (m *spaceModel) expectOldDataGoesFirst() {
	for _, id := range m.limited {
		if space, _ := m.nodes[id-1].disk.FS().Space(); space.FreeBytes < modelReserveMiB*mib*5/8 {
			m.expectDeleted("when a replica is about to be lost", oldItems, oldItems)
		}
	}
}

// makeSpace removes a disk and empties the trash, through a full node.
func (m *spaceModel) makeSpace() {
	node := append(m.limited, 1)[0]
	m.volumes[0].change(volume.Op{Kind: volume.Remove, Name: "big.raw"})
	ctx, cancel := context.WithTimeout(m.t.Context(), 20*time.Second)
	defer cancel()
	m.must(m.Node(node).DeleteSnapshot(ctx, "v", "before-update", []string{"images/100/user"}))
	if name := m.snapshots(node)["big.raw"]; name != "" {
		_ = m.Node(node).DeleteSnapshot(ctx, "v", name, []string{"images/100/big.raw"}) // the shortage may be quicker
	}
	time.Sleep(30 * time.Second)
	m.volumes[0].expectWrite("next", 4*mib, volume.OK)
	m.wait("all replicas", func() bool {
		return !slices.ContainsFunc(m.status(1).Health.Problems, func(p replica.Problem) bool { return p.Check == "node-full" || p.Check == "replica-behind" })
	})
}
