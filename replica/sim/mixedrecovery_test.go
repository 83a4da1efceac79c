package sim

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"trinas/agent/rescue"
	"trinas/replica"
	"trinas/replica/volume"
)

// memoryFile is where a rescue copies to.
type memoryFile []byte

func (f memoryFile) WriteAt(p []byte, off int64) (int, error) { return copy(f[off:], p), nil }

// rescue reads a stopped node's disk in one of the three ways. No byte that it vouches for may be older than the entry that it shows, or one that
// the image never had. With the log, and without an unfinished resync or damaged files, that holds for all bytes.
func (m *mixed) rescue(id uint64) {
	how := pick(m.fault, "rescue", "plain", "plain", "uncommitted", "without-log")
	opt := rescue.Options{Uncommitted: how == "uncommitted", WithoutLog: how == "without-log"}
	m.tell("node %d is rescued: %s", id, how)
	opt.Scratch, opt.Log, opt.Pools = m.scratch, slog.New(slog.DiscardHandler), &rescue.PoolSearch{Open: m.c.nodes[id-1].openPool()}
	store, err := rescue.OpenFS(m.c.nodes[id-1].disk.FS(), opt)
	m.c.must(err)
	defer store.Close()
	v, err := store.Volume("v")
	m.c.must(err)
	if v.Unfinished {
		m.watch.reached(rescueUnfinished)
	} else if !opt.Uncommitted && v.Applied > v.Committed {
		m.watch.reached(rescueBeyondCommit)
	}

	allowed := m.model.since(func(version modelVersion) bool { return version.index <= v.Applied })
	for _, path := range allowed.required() {
		file, err := v.Lookup(path)
		m.c.must(err)
		got := make(memoryFile, file.SizeBytes)
		doubts, err := v.Extract(context.Background(), file, path, got, nil)
		m.c.must(err)
		var named []rescue.Range
		if opt.WithoutLog || v.Unfinished || m.damaged.Load() {
			named = slices.Concat(doubts.Lost, doubts.Unverified)
		}
		if m.damaged.Load() {
			named = append(named, doubts.Unchecked...)
		}
		if !v.Unfinished && opt.WithoutLog && len(doubts.Lost) > 0 {
			m.watch.reached(rescueNamedLost)
		}
		for off := 0; off < len(got); off += blockBytes {
			end := min(off+blockBytes, len(got))
			if slices.ContainsFunc(named, func(r rescue.Range) bool { return r.Offset < uint64(end) && uint64(off) < r.Offset+r.Length }) {
				continue
			}
			if err := allowed.check(path, off, got[off:end]); err != nil {
				m.t.Fatalf("rescue of node %d (checkpoint %d, committed %d, shown %d, last %d; doubts %+v): %v",
					id, v.Checkpoint, v.Committed, v.Applied, v.Last, doubts, err)
			}
		}
	}
}

// loseOthers stops all nodes but one, and asks what a forced recovery would do. If it would force the volume and force is set, it is
// carried out, which ends the run. Else the others return.
func (m *mixed) loseOthers(id uint64, force bool) {
	others := m.othersThan(id)
	m.stop(others...)
	time.Sleep(3 * time.Second)
	var lost []string
	for _, other := range others {
		lost = append(lost, fmt.Sprint("node", other))
	}
	plan, err := m.c.Node(id).Survive(context.Background(), lost, nil, false)
	m.c.must(err)
	m.tell("a forced recovery on node %d would have the volume %s", id, plan.Volumes[0].Fate)
	if plan.Volumes[0].Fate == replica.Incomplete {
		m.watch.reached(surviveIncomplete)
	}
	if plan.Volumes[0].Fate != replica.Forced || !force {
		m.start(others...)
		return
	}
	m.abandonWork()
	m.guests.stop()
	m.stopCallers()
	m.c.slowApply(id, 0)
	m.survivor = id
	m.tables.forget() // it writes other entries in place of those that it lacks
	m.checkSurvivor(m.c.survive(id, lost).Volumes[0])
}

// checkSurvivor expects all that was acknowledged before the reported time, and no byte that an image never had since.
func (m *mixed) checkSurvivor(outcome replica.Outcome) {
	if outcome.Since.IsZero() {
		m.t.Fatal("the forced recovery does not say since when writes are lost")
	}
	allowed := m.model.since(func(v modelVersion) bool { return v.acknowledged.Before(outcome.Since) })
	newest := m.model.since(func(modelVersion) bool { return true })
	ask := func(op volume.Op) volume.Result {
		res, err := m.c.Do(m.survivor, m.vol, op, time.Minute)
		m.c.must(err)
		return res
	}
	for _, path := range allowed.required() {
		file := volume.Attr{File: volume.RootID, Gen: 1}
		for name := range strings.SplitSeq(path, "/") {
			file = ask(volume.Op{Kind: volume.Lookup, File: file.File, Gen: file.Gen, Name: name}).Obj.After
		}
		for off := 0; off < mixedImageBytes; off += mib {
			res := ask(readOp(file, uint64(off), mib))
			if err := allowed.check(path, off, res.Data); err != nil || res.Err != volume.OK {
				m.t.Fatalf("after the forced recovery, which reports losses since %s: %s at %d: errno %d, %v", outcome.Since, path, off, res.Err, err)
			}
			if newest.check(path, off, res.Data) != nil {
				m.watch.reached(surviveLostWrites)
			}
		}
		write := func() volume.Errno { return ask(writeOp(file, 0, []byte("x"))).Err }
		errno, want := write(), path == mainImage && m.home == m.survivor
		// The survivor may have missed the end of a quota, which refuses a write before the fence does.
		for try := 0; want && errno == volume.ENOSPC && try < 10; try++ {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			m.c.must(m.c.Node(m.survivor).SetQuota(ctx, "v", 0, true))
			cancel()
			time.Sleep(time.Second)
			errno = write()
		}
		if (errno == volume.EFENCED) != want {
			m.t.Errorf("after the forced recovery a write to %s gets errno %d; it should be fenced: %t", path, errno, want)
		}
	}
}
