package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path"
	"slices"
	"strings"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// damageFiles damages files behind the agents, so that a good copy of every block is left. It lets another fault meet the
// damage, and returns once verifications have repaired everything. Until then a read may fail, but never return wrong bytes.
func (m *mixed) damageFiles() {
	m.awaitReplicas()
	m.damaged.Store(true)
	defer m.damaged.Store(false)
	switch pick(m.fault, "what", "blocks-everywhere", "start-file", "objects", "objects", "sectors") {
	case "sectors":
		id := m.dataNode("node")
		if m.fault.oneIn("in-log", 3) {
			m.spoilLog(id)
		} else {
			d, names := m.volumeFiles(id, "objects/", "sums/0")
			m.spoilSectors(id, d, names)
			defer m.slowErrors(id)()
		}
	case "blocks-everywhere":
		m.damageDifferentBlocks()
	case "start-file":
		id := m.dataNode("node")
		m.damageStartFile(id)
		m.repairDamage()
		m.outage(m.fault.duration("off", 0, time.Second), id)
	default:
		m.damageObjects(m.dataNode("node"))
	}
	m.pause("then-after", 3*time.Second)
	next := []string{"hand-over", "outage-of-all", "long-outage", "long-outage"}
	if m.dataNodes == 2 { // beside a witness, the only good copy must not miss writes
		next = next[:1]
	}
	switch pick(m.fault, "then", next...) {
	case "hand-over":
		m.handOverWithBacklog(m.dataNode("to"))
	case "outage-of-all":
		m.outage(m.fault.duration("off", 0, 2*time.Second), nodesUpTo(m.size)...)
	default:
		m.watch.reached(outageBesideDamage)
		m.outage(m.fault.duration("off", 4*time.Second, 10*time.Second), m.dataNode("other"))
	}
	m.repairDamage()
}

// volumeFiles returns the files of a node's replica whose paths within it begin with one of the prefixes,
// and the disk that has them.
func (m *mixed) volumeFiles(id uint64, prefixes ...string) (*disk.Mem, []string) {
	p, dir := m.replicaPool(id)
	return p.disk, slices.DeleteFunc(filesBelow(p.disk.FS(), dir), func(name string) bool {
		return strings.HasSuffix(name, ".new") ||
			!slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, dir+"/"+prefix) })
	})
}

// damageObjects returns one injury to some objects of a running or stopped node, to their checksum files, or to both.
func (m *mixed) damageObjects(id uint64) {
	dirs := []string{"objects/", "sums/0"}
	switch pick(m.fault, "files", "data", "checksums", "both", "both") {
	case "data":
		dirs = dirs[:1]
	case "checksums":
		dirs = dirs[1:]
	}
	rng := m.fault.random("selection")
	_, objects := m.volumeFiles(id, "objects/")
	objects = slices.DeleteFunc(objects, func(string) bool { return rng.IntN(2) == 0 })
	d, names := m.volumeFiles(id, dirs...)
	names = slices.DeleteFunc(names, func(name string) bool {
		return !slices.ContainsFunc(objects, func(object string) bool { return path.Base(object) == path.Base(name) })
	})
	m.injure(id, d, names, m.fault.oneIn("stopped", 2))
}

// damageStartFile damages a file of a running node that only its next start would read.
func (m *mixed) damageStartFile(id uint64) {
	d, names := m.volumeFiles(id, "checkpoint", "table.", "sums/valid", "sums/small-")
	// A pool's subdirectory has a random name, which a scenario cannot repeat.
	withoutPool := func(name string) string { return name[max(strings.Index(name, "volumes/"), 0):] }
	name := pickBy(m.fault, "file", append(names, "node.json", "cluster/state"), withoutPool)
	if !slices.Contains(names, name) {
		d = m.c.nodes[id-1].disk
	}
	m.injure(id, d, []string{name}, false)
}

// injure returns the same injury to files of a node. It skips those that the agent has removed meanwhile.
func (m *mixed) injure(id uint64, d *disk.Mem, names []string, stopped bool) {
	injury, rng, older := pick(m.fault, "injury", injuries()...), m.fault.random("offsets"), map[string][]byte{}
	if injury == olderCopy {
		m.convertChecksums()
		m.hadOlderCopy = true
		for _, name := range names {
			older[name], _ = content(d.FS(), name)
		}
		m.pause("older-by", 6*time.Second)
	}
	if stopped {
		m.stop(id)
		defer m.start(id)
	}
	fsys := d.FS()
	for _, name := range names {
		offset, err := usedOffset(fsys, name, rng)
		if err != nil || injury == olderCopy && older[name] == nil {
			continue
		}
		m.tell("%s on node %d is %s at byte %d", name, id, injury, offset)
		if err := injury.inflict(fsys, name, offset, older[name]); !errors.Is(err, fs.ErrNotExist) {
			m.c.must(err)
		}
	}
}

// damageDifferentBlocks flips bytes in the objects of all replicas, on each in other blocks.
func (m *mixed) damageDifferentBlocks() {
	rng := m.fault.random("offsets")
	for id := uint64(1); id <= m.dataNodes; id++ {
		d, names := m.volumeFiles(id, "objects/")
		fsys := d.FS()
		for _, name := range names {
			for range 4 {
				if offset, err := usedOffset(fsys, name, rng); err == nil && uint64(offset/disk.BlockBytes)%m.dataNodes == id-1 {
					m.tell("%s on node %d is flipped at byte %d", name, id, offset)
					m.c.must(flipFileByte(fsys, name, offset))
					m.watch.reached(damageOnSeveral)
				}
			}
		}
	}
}

// divergeBusyBlock gives a block on one node other bytes with a valid checksum, while a guest writes beside it.
// Once a verification reports no damage, another one without that guest must find none. A merge may move the block
// first, and must not spread it. The file is not in the model, because a read could return the wrong bytes.
func (m *mixed) divergeBusyBlock(id uint64) {
	if m.dataNodes == 2 { // no majority could decide
		return
	}
	m.awaitReplicas()
	m.convertChecksums()
	ctx, name := m.t.Context(), fmt.Sprint("busy", m.watch.highestIndex())
	right := append([]byte(name), pattern(1)[len(name):]...)
	res, err := m.c.Do(1, m.vol, createOp(name, volume.RequestID{}), mostWait)
	f := res.Obj.After
	merges := m.fault.oneIn("merge", 2) && m.c.Node(1).TakeSnapshot(ctx, "v", name, []string{name}) == nil
	deleteSnapshot := func() {
		if merges {
			m.c.must(m.c.Node(1).DeleteSnapshot(ctx, "v", name, []string{name}))
		}
	}
	if err == nil && res.Err == volume.OK {
		res, err = m.c.Do(1, m.vol, writeOp(f, mib, right), mostWait)
	}
	if err != nil || res.Err != volume.OK { // the quota may be exceeded
		deleteSnapshot()
		return
	}
	time.Sleep(6 * time.Second) // for a checkpoint, without which a replay repairs the block
	m.damaged.Store(true)
	defer m.damaged.Store(false)
	m.stop(id)
	d, names := m.volumeFiles(id, "objects/", "sums/0")
	object := ""
	for _, file := range names {
		if hasAt(d.FS(), file, mib, right) {
			object = path.Base(file)
		}
	}
	names = slices.DeleteFunc(names, func(file string) bool { return path.Base(file) != object })
	if slices.Sort(names); len(names) == 2 {
		m.tell("%s on node %d gets another block with a valid checksum", names[0], id)
		m.c.diverge(d.FS(), names[0], names[1], mib/blockBytes)
	}
	m.start(id)
	m.awaitReplicas()
	stopGuest := m.c.keepWriting(m.vol, f, mib/blockBytes+1, 10*time.Millisecond)
	defer stopGuest()
	if deleteSnapshot(); merges { // it could move the block past the verification
		m.await(time.Minute, func() bool { return mergesAreDone(m.c.status(1).Volumes[0]) })
	}
	m.c.wait("the repair of a busy extent", func() bool { // a quota can refuse the copy of the replaced bytes
		st := m.verify(1, true)
		if len(st.Findings) > st.Damaged() {
			m.watch.reached(busyBlockRepaired)
		}
		return st.Damaged() == 0
	})
	stopGuest()
	if found := m.verify(1, true).Findings; len(found) > 0 {
		m.t.Errorf("a verification beside a guest has missed %+v", found)
	}
	if res, err := m.c.Do(1, m.vol, readOp(f, mib, blockBytes), mostWait); err != nil || !bytes.Equal(res.Data, right[:blockBytes]) {
		m.t.Errorf("the wrong block of node %d has replaced the right ones: errno %d, %v", id, res.Err, err)
	}
}

// spoilSectors makes a few sectors unreadable, anywhere in the given files of a node.
func (m *mixed) spoilSectors(id uint64, d *disk.Mem, names []string) {
	m.hadBadSectors.Store(true)
	rng := m.fault.random("offsets")
	for range min(len(names), m.fault.number("sectors", 1, maxBadSectors)) {
		name := names[rng.IntN(len(names))]
		if offset, err := usedOffset(d.FS(), name, rng); err == nil && d.MakeUnreadable(name, offset) == nil {
			m.tell("%s on node %d is unreadable at byte %d", name, id, offset)
		}
	}
}

// slowErrors may let the named pool of a node's replica take seconds for a bad sector, until undo is called.
func (m *mixed) slowErrors(id uint64) (undo func()) {
	p, _ := m.replicaPool(id)
	if p.name == replica.DefaultPool || !m.fault.oneIn("slow-errors", 2) {
		return func() {}
	}
	m.tell("pool %s on node %d takes %s for a bad sector", p.name, id, nasRecovery)
	m.watch.reached(slowBadSector)
	d := m.c.mountedAt(id, p.name)
	d.trouble.reportErrorsAfter(d.Mem, nasRecovery)
	return func() { d.trouble.reportErrorsAfter(nil, 0) }
}

// spoilLog makes sectors of a running node's log unreadable. A verification has to retire their
// segments, so that the node can start again.
func (m *mixed) spoilLog(id uint64) {
	segments := slices.DeleteFunc(filesBelow(m.c.nodes[id-1].disk.FS(), replica.LogDir), func(name string) bool { return path.Ext(name) != ".wal" })
	m.spoilSectors(id, m.c.nodes[id-1].disk, segments)
	m.repairDamage()
	m.outage(m.fault.duration("off", 0, time.Second), id)
}

// verify runs a verification through a node, and returns its outcome.
func (m *mixed) verify(id uint64, repair bool) replica.VerifyStatus {
	m.tell("a verification; with repair: %t", repair)
	for asked := time.Now(); ; { // it may follow one that began earlier
		m.c.wait("the start of a verification", func() bool {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			return m.c.Node(id).Verify(ctx, "v", replica.VerifyRequest{Repair: repair}) == nil
		})
		if st := m.c.verified(m.vol, replica.VerifyStatus{}); !st.Began.Before(asked) && len(st.Unverified) == 0 {
			return st
		} else if time.Since(asked) > 5*time.Minute {
			m.t.Fatalf("no verification covers all replicas: %+v", st)
		}
	}
}

// repairDamage verifies the volume until no damage is left. Data that moves during a verification may take its damage past it.
func (m *mixed) repairDamage() {
	for try := 1; ; try++ {
		st := m.verify(m.dataNode("verify-through"), true)
		if len(st.Findings) == 0 {
			for id := range m.dataNodes {
				m.c.wait("the repair of lost objects", func() bool {
					return !slices.ContainsFunc(m.c.status(id+1).Health.Problems, func(p replica.Problem) bool { return p.Check == "data-lost" })
				})
			}
			return
		}
		m.tell("it finds %+v", st.Findings)
		if m.watch.reached(damageRepaired); try == 4 {
			m.t.Fatalf("damage is left after %d verifications: %+v", try, st.Findings)
		}
	}
}

// falseAlarms fails the test if a node reports damage while there is none, deletes the trash for lack
// of space while no data disk was full, or gives up a replica for a small fault.
type falseAlarms struct {
	m    *mixed
	node uint64
}

func (l falseAlarms) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}
func (l falseAlarms) WithAttrs([]slog.Attr) slog.Handler { return l }
func (l falseAlarms) WithGroup(string) slog.Handler      { return l }

func (l falseAlarms) Handle(_ context.Context, r slog.Record) error {
	var attrs []string
	r.Attrs(func(a slog.Attr) bool {
		attrs = append(attrs, a.String())
		return true
	})
	if slices.Contains(attrs, "event=verify-damage") && !l.m.damaged.Load() {
		l.m.history.fault("%s", fmt.Sprint(r.Message, attrs, ", and nobody has damaged anything"))
	}
	if slices.Contains(attrs, "event=replica-failed") && l.m.mustServe.Load() && !l.m.pools.down[l.node-1].Load() && !l.m.dying[l.node-1].Load() {
		l.m.t.Errorf("no progress: a replica has left service although its disk works: %s %s", r.Message, attrs)
	}
	if slices.Contains(attrs, "event=space-released") && !l.m.wasShort.Load() {
		l.m.history.fault("%s", fmt.Sprint(r.Message, attrs, ", and no data disk was full"))
	}
	return nil
}
