package sim

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// This file has the storage pools of the mixed simulation, and the moves between them.
// mixedpoolfaults_test.go has their faults.

// mixedPools describes the pools of a run. Each data node has all of them.
type mixedPools struct {
	named  []string
	first  string // the volume's pool at the start
	moving bool   // the volume moves between the pools

	wanted     atomic.Pointer[string]     // see last
	staying    atomic.Bool                // a fault waits for the moves to end, so the volume keeps its pool
	hadTrouble atomic.Bool                // a disk was full or a pool has failed, so a move may have failed
	down       [maxMixedNodes]atomic.Bool // a pool of that node has a fault
}

func (p *mixedPools) all() []string { return append([]string{replica.DefaultPool}, p.named...) }

// addPools gives the nodes of some runs named pools. A scenario file without this step has none.
func (m *mixed) addPools() {
	p, s := &m.pools, m.scenario.optionalSetup("pools")
	p.wanted.Store(&p.first)
	if p.first = replica.DefaultPool; s == nil {
		return
	}
	use := pick(s, "volume", "no-pools", "no-pools", "no-pools", "no-pools", "no-pools", "stays", "moves", "moves")
	if use == "no-pools" {
		return
	}
	p.named = []string{"hdd", "ssd"}[:pick(s, "named", 1, 1, 2)]
	if p.first, p.moving = "hdd", use == "moves"; p.moving {
		p.first = pick(s, "in", p.all()...)
	}
	for _, id := range nodesUpTo(m.dataNodes) {
		for _, name := range p.named {
			m.c.AddPool(id, name)
		}
	}
	m.tell("the volume is in pool %s and %s; the named pools are %s", p.first, use, p.named)
}

// storedPool is a node's pool as it lies on a disk.
type storedPool struct {
	name string
	disk *disk.Mem
	dir  string // has volumes/
}

// storedPools returns a node's data directory, and its pools that are mounted. It waits for a disk that hangs.
func (m *mixed) storedPools(id uint64) []storedPool {
	all := []storedPool{{replica.DefaultPool, m.c.nodes[id-1].disk, "."}}
	for _, name := range m.pools.named {
		if d := m.c.mountedAt(id, name); d != nil {
			dirs, _ := d.FS().List(".")
			for _, dir := range dirs {
				all = append(all, storedPool{name, d.Mem, dir})
			}
		}
	}
	return all
}

// replicaPool returns the pool that has a node's replica, and the replica's directory on that disk. During a
// switch that is the old pool until the replica has given up its checkpoint there.
func (m *mixed) replicaPool(id uint64) (p storedPool, dir string) {
	pools := m.storedPools(id)
	dirIn := func(p storedPool) string { return path.Join(p.dir, replica.VolumeDir(m.vol)) }
	rank := func(p storedPool) int {
		switch names, _ := p.disk.FS().List(dirIn(p)); {
		case !slices.Contains(names, volume.CheckpointFile):
			return min(len(names), 1)
		case slices.Contains(names, replica.ArrivingFile):
			return 2
		}
		return 3
	}
	p = slices.MaxFunc(pools, func(a, b storedPool) int { return rank(a) - rank(b) })
	return p, dirIn(p)
}

// troubles returns the troubles of all disks of a machine.
func (m *machine) troubles() []*trouble {
	all := []*trouble{&m.trouble}
	for _, d := range m.mounts.disks() {
		all = append(all, &d.trouble)
	}
	return all
}

// moveBetweenPools changes the volume's pool beside all other faults, also before the last move has ended.
func (m *mixed) moveBetweenPools(ctx context.Context) {
	var current *step
	rng := m.scenario.random("moves")
	m.scenario.play(ctx, &current, rng, []action{{"move", 1, func() { m.move(current) }}}, func() (string, time.Duration) {
		if !m.pools.moving || m.faultsDone.Load() {
			return "", 0
		}
		return "move", 5*time.Second + upTo(rng, 30*time.Second)
	})
}

// move asks a node to set another pool. That is refused while a node lacks a working one.
func (m *mixed) move(s *step) {
	id := s.node("through", m.dataNodes)
	n := m.c.Node(id)
	if n == nil || !m.pools.moving || m.pools.staying.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	to := pick(s, "to", slices.DeleteFunc(m.pools.all(), func(name string) bool { return name == m.pools.last() })...)
	_, err := n.Configure(ctx, "v", "pool", to)
	if m.tell("the volume is to move to pool %s: %v", to, err); err == nil {
		m.pools.wanted.Store(&to)
	}
}

// mergeBehindMove lets the copies of a move fall behind the log, so that they hold an older version of a
// layer, and then has that layer merged. It checks the replicas as soon as the move has ended, because a
// later write would hide an older block.
func (w *workload) mergeBehindMove() {
	if !w.pools.moving {
		return
	}
	base := w.snapshotOf(mainImage)
	w.overwrite(mainImage)
	defer w.slowCopies(0)
	w.slowCopies(300 * time.Millisecond)
	w.move(w.step)
	w.awaitMoves(func(m *replica.PoolMove) bool { return m.DoneBytes+3*mib < m.TotalBytes })
	w.slowCopies(2 * time.Second)
	for range 4 { // twice the log's limit
		w.overwrite(mainImage)
	}
	newer := w.snapshotOf(mainImage)
	w.delete(base)
	w.awaitMerge()
	time.Sleep(4 * time.Second)
	w.slowCopies(0)
	w.awaitMoves(func(*replica.PoolMove) bool { return true })
	w.expectWhole(mainImage)
	w.startVerification(w.step) // falseAlarms reports what it finds
	time.Sleep(5 * time.Second)
	w.delete(newer)
}

// overwrite writes a whole image.
func (w *workload) overwrite(path string) {
	all := w.data(mixedImageBytes)
	var ops []volume.Op
	for off := 0; off < len(all); off += mib {
		ops = append(ops, volume.Op{Kind: volume.Write, Offset: uint64(off), Data: all[off : off+mib]})
	}
	w.change(path, w.model.images()[path].written(0, all), ops...)
}

func (w *workload) slowCopies(d time.Duration) {
	for _, m := range w.c.nodes {
		for _, disk := range m.troubles() {
			disk.set(func(t *trouble) { t.largeCopy = d })
		}
	}
}

// awaitMoves waits up to half a minute until isBusy accepts no replica's move.
func (w *workload) awaitMoves(isBusy func(*replica.PoolMove) bool) {
	time.Sleep(2 * time.Second) // the nodes begin to move
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end) && w.ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		n := w.c.Node(1)
		if n == nil {
			continue
		}
		volumes := n.Status(w.ctx).Volumes // none, if the node has just started
		if len(volumes) > 0 && !slices.ContainsFunc(volumes[0].Replicas, func(r replica.ReplicaStatus) bool {
			return r.PoolMove != nil && isBusy(r.PoolMove)
		}) {
			return
		}
	}
}

// last returns the pool of the last move that was accepted.
func (p *mixedPools) last() string { return *p.wanted.Load() }

// awaitMoved waits until each replica is in the volume's pool, and no pool has anything else. Each node has
// progressLimit for that.
func (m *mixed) awaitMoved() {
	if len(m.pools.named) == 0 {
		return
	}
	for _, id := range nodesUpTo(m.dataNodes) {
		m.awaitProgress("a replica is not in its pool alone", func() string {
			status := m.volumeStatus()
			home := cmp.Or(status.Settings["pool"], replica.DefaultPool)
			for _, p := range m.storedPools(id) {
				volumes, _ := p.disk.FS().List(path.Join(p.dir, "volumes"))
				left, _ := p.disk.FS().List(path.Join(p.dir, "rebuild"))
				if wanted := p.name == home; wanted != (len(volumes) > 0) || len(left) > 0 {
					return fmt.Sprintf("pool %s on node %d has %s and %s; the volume belongs in %s, and its moves are %s",
						p.name, id, volumes, left, home, describeMoves(status))
				}
			}
			return ""
		})
	}
}

func describeMoves(v replica.VolumeStatus) (moves []string) {
	for _, r := range v.Replicas {
		if r.PoolMove != nil {
			moves = append(moves, fmt.Sprintf("%s: %+v", r.Node, *r.PoolMove))
		}
	}
	return moves
}

// checkMountPoints expects that nothing was written where a pool's disk belongs.
func (m *mixed) checkMountPoints() {
	for i, node := range m.c.nodes {
		for _, name := range m.pools.named {
			if names, _ := node.systemDisk.FS().List(PoolPath(name)[1:]); len(names) > 0 {
				m.t.Errorf("the mount point of pool %s on node %d has %q", name, i+1, names)
			}
		}
	}
}

// movesLog notes the situations that a node's moves reach.
type movesLog struct {
	m    *mixed
	node uint64
}

func (l movesLog) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }
func (l movesLog) WithAttrs([]slog.Attr) slog.Handler               { return l }
func (l movesLog) WithGroup(string) slog.Handler                    { return l }

func (l movesLog) Handle(_ context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if event := a.Value.String(); a.Key == "event" && strings.HasPrefix(event, "pool-move-") {
			l.m.watch.moved(l.node, event, l.m.damaged.Load())
		}
	}
	return nil
}

// moved is told of an event of a node's move.
func (w *watch) moved(id uint64, event string, damaged bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[id-1].moving = event == "pool-move-begin"
	w.note(poolMoved, event == "pool-move-end")
	w.note(poolMovedBesideDamage, event == "pool-move-end" && damaged)
	w.note(poolMoveFailed, event == "pool-move-failed")
}
