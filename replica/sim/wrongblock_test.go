package sim

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// Goal: one wrong replica never becomes two, and a right one stays right. A majority repairs it in the end. Without one,
// health reports it.
//
// Method: one replica gets a wrong block with a valid checksum, above a snapshot. Each case then copies that block: a local
// merge, a merge through the log, a resync, a rebuild or a move to another pool. The seed chooses the wrong node, the
// primary, and further steps: those copies, restarts of the primary, power cuts and long waits.
func TestSim_WrongBlock(t *testing.T) {
	t.Parallel()
	for _, c := range []wrongBlockCase{
		{first: "merge", dataNodes: 3}, {first: "merge", dataNodes: 2}, {first: "merge", dataNodes: 5},
		{first: "merge", dataNodes: 3, local: true}, {first: "merge", dataNodes: 2, local: true},
		{first: "merge", dataNodes: 3, older: true}, {first: "merge", dataNodes: 3, local: true, older: true},
		{first: "merge-beside-outage", dataNodes: 3}, {first: "merge-beside-outage", dataNodes: 2},
		{first: "resync", dataNodes: 3}, {first: "rebuild", dataNodes: 3}, {first: "rebuild", dataNodes: 5}, {first: "pool-move", dataNodes: 3},
	} {
		t.Run(fmt.Sprintf("%s,nodes=%d,local=%t,older=%t", c.first, c.dataNodes, c.local, c.older), func(t *testing.T) {
			t.Parallel()
			seeds.Each(t, 1, 3, func(t *testing.T, seed uint64) {
				synctest.Test(t, func(t *testing.T) { newWrongBlockRun(t, c, seed).run() })
			})
		})
	}
}

type wrongBlockCase struct {
	first     string // step
	dataNodes uint64 // two have a witness
	local     bool   // the layer is frozen, so the replicas merge it themselves
	older     bool   // the primary compares no checksums, like one of release 0.7.0
}

type wrongBlockRun struct {
	*Cluster
	wrongBlockCase
	rng                  *rand.Rand
	vol                  volume.ID
	file                 volume.Attr
	wrongNode, primary   uint64
	rightBytes, badBytes []byte
	rebuiltNode          uint64 // it has discarded its copy
	merged, moved        bool
}

func newWrongBlockRun(t *testing.T, c wrongBlockCase, seed uint64) *wrongBlockRun {
	r := &wrongBlockRun{wrongBlockCase: c, rng: rand.New(rand.NewPCG(seed, c.dataNodes))}
	r.Cluster = New(t, seed, int(c.dataNodes), largeEntries, func(o *replica.Options) { o.LogBytes, o.CheckpointInterval = 16*mib, 5*time.Second })
	if c.dataNodes == 2 {
		r.addWitness(0)
	}
	created, err := r.Node(1).CreateVolume(t.Context(), "v", int(c.dataNodes))
	r.must(err)
	r.vol, r.wrongNode = created.ID, 1+r.rng.Uint64N(c.dataNodes)
	if r.primary = r.wrongNode; seed%3 == 0 {
		r.primary = r.rightSecondary()
	}
	r.file = r.create(r.vol, "f")
	r.settle()
	r.write(r.file, mib, pattern(1))
	r.must(r.Node(1).TakeSnapshot(t.Context(), "v", "old", []string{"f"}))
	r.write(r.file, mib, pattern(2))
	if r.rightBytes = pattern(2)[:blockBytes]; c.local {
		r.must(r.Node(1).TakeSnapshot(t.Context(), "v", "kept", []string{"f"}))
	}
	time.Sleep(12 * time.Second) // for a checkpoint, without which a replay repairs the block
	r.Kill(r.wrongNode)
	fsys := r.nodes[r.wrongNode-1].disk.FS()
	top := path.Base(r.objectWith(r.wrongNode, r.rightBytes))
	names := slices.DeleteFunc(filesBelow(fsys, replica.VolumeDir(r.vol)), func(name string) bool { return path.Base(name) != top })
	slices.Sort(names)
	r.diverge(fsys, names[0], names[1], mib/blockBytes)
	stored, err := content(fsys, names[0])
	r.must(err)
	r.badBytes = stored[mib:][:blockBytes]
	r.Start(r.wrongNode)
	r.Net.lacksCallsOf080.Store(c.older)
	r.settle()
	return r
}

func (r *wrongBlockRun) run() {
	steps := map[string]func(){
		"merge": r.merge, "merge-beside-outage": r.mergeBesideOutage, "resync": r.resync, "rebuild": r.rebuildOne, "pool-move": r.movePool,
		"restart": func() { r.Restart(r.primary) }, "wait": func() { time.Sleep(2 * time.Minute) },
	}
	later := []string{"merge", "pool-move", "restart", "wait"}
	for i, name := 0, r.first; i < 3 && !r.t.Failed(); i, name = i+1, later[r.rng.IntN(len(later))] {
		r.t.Logf("%s, with the wrong block on node %d and the primary on node %d", name, r.wrongNode, r.primary)
		steps[name]()
		r.settle()
		r.checkCopies()
	}
	undecided := r.dataNodes == 2 || r.dataNodes == 3 && r.rebuiltNode != 0
	if undecided && r.first != "merge-beside-outage" && !r.reportsDamage() {
		r.t.Errorf("no majority can decide, and health says only %+v", r.status(r.primary).Health.Problems)
	}
	if st := r.verify(r.primary, r.vol, true); undecided != (st.Damaged() > 0) {
		r.t.Errorf("the verification finds %+v", st.Findings)
	}
	if r.checkCopies(); undecided != (r.objectWith(r.wrongNode, r.badBytes) != "") {
		r.t.Errorf("the wrong block is still there: %t, want %t", !undecided, undecided)
	}
}

func (r *wrongBlockRun) reportsDamage() bool {
	return slices.ContainsFunc(r.status(r.primary).Health.Problems, func(p replica.Problem) bool { return p.Check == "replica-damaged" })
}

func (r *wrongBlockRun) settle() {
	time.Sleep(3 * time.Second)
	r.wait("all replicas", func() bool {
		v := r.status(r.primary).Volumes[0]
		isBehind := func(s replica.ReplicaStatus) bool {
			return s.State != replica.UpToDate && slices.Contains(v.DataNodes(), s.Node)
		}
		return len(v.DataNodes()) == int(r.dataNodes) && !slices.ContainsFunc(v.Replicas, isBehind)
	})
	r.gather()
	time.Sleep(12 * time.Second)
	r.Transfer(r.vol, r.primary)
	time.Sleep(2 * time.Second)
}

func (r *wrongBlockRun) write(f volume.Attr, off uint64, data []byte) {
	if res, err := r.Do(r.primary, r.vol, writeOp(f, off, data), time.Minute); err != nil || res.Err != volume.OK {
		r.t.Fatalf("write: errno %d, %v", res.Err, err)
	}
}

// rightSecondary returns a node that is not the primary, and if possible not the wrong one.
func (r *wrongBlockRun) rightSecondary() uint64 {
	for _, id := range nodesUpTo(r.dataNodes) {
		if id != r.primary && id != r.wrongNode {
			return id
		}
	}
	return r.wrongNode
}

// objectWith returns the name of a node's object that has a block at the examined offset, or "".
func (r *wrongBlockRun) objectWith(id uint64, block []byte) string {
	disks := []*disk.Mem{r.nodes[id-1].disk}
	for _, pool := range r.nodes[id-1].mounts.disks() {
		disks = append(disks, pool.Mem)
	}
	for _, d := range disks {
		for _, name := range filesBelow(d.FS(), ".") {
			if strings.Contains(name, "objects/") && hasAt(d.FS(), name, mib, block) {
				return name
			}
		}
	}
	return ""
}

func hasAt(fsys disk.FS, name string, offset int64, want []byte) bool {
	file, err := fsys.Open(name, disk.ReadOnly)
	if err != nil {
		return false
	}
	defer file.Close()
	got := make([]byte, len(want))
	n, _ := file.ReadAt(got, offset)
	return bytes.Equal(got[:n], want)
}

func (r *wrongBlockRun) checkCopies() {
	for _, id := range nodesUpTo(r.dataNodes) {
		switch {
		case id == r.wrongNode:
		case id == r.rebuiltNode:
			r.Transfer(r.vol, id)
			if res, err := r.Do(id, r.vol, readOp(r.file, mib, blockBytes), time.Minute); err != nil || bytes.Equal(res.Data, r.badBytes) {
				r.t.Errorf("the rebuilt node %d serves the wrong block, or nothing: %v", id, err)
			}
			r.settle()
		case r.objectWith(id, r.badBytes) != "" || r.objectWith(id, r.rightBytes) == "":
			r.t.Errorf("node %d has got the wrong block, or lost the right one", id)
		}
	}
}

func (r *wrongBlockRun) deleteSnapshot() {
	if !r.merged {
		r.merged = true
		r.must(r.Node(r.primary).DeleteSnapshot(r.t.Context(), "v", "old", []string{"f"}))
	}
}

func (r *wrongBlockRun) awaitMerge() {
	r.wait("the merge", func() bool { return mergesAreDone(r.status(r.primary).Volumes[0]) })
}

// merge then cuts a secondary's power, so that it replays the merge. Only the primary's comparison protects it there.
func (r *wrongBlockRun) merge() {
	r.deleteSnapshot()
	if r.awaitMerge(); r.local || !r.older {
		r.Crash(r.rightSecondary())
		r.Start(r.rightSecondary())
	}
}

func (r *wrongBlockRun) mergeBesideOutage() {
	r.Net.Isolate(r.rightSecondary())
	time.Sleep(5 * time.Second)
	r.deleteSnapshot()
	time.Sleep(10 * time.Second)
	r.Net.Rejoin(r.rightSecondary())
	r.awaitMerge()
}

// resync lets a node miss a write beside the block, and more than the log holds.
func (r *wrongBlockRun) resync() {
	id, filler := r.rightSecondary(), r.create(r.vol, "filler")
	r.Kill(id)
	r.write(r.file, mib+blockBytes, pattern(3))
	for range 24 {
		r.write(filler, 0, mibOf(4))
		time.Sleep(500 * time.Millisecond)
	}
	r.Start(id)
	r.wait("a resync", func() bool { return r.Node(id).Stats().Volumes[0].Resyncs > 0 })
}

func (r *wrongBlockRun) rebuildOne() {
	r.rebuiltNode = r.rightSecondary()
	r.Kill(r.rebuiltNode)
	r.must(flipFileByte(r.nodes[r.rebuiltNode-1].disk.FS(), replica.VolumeDir(r.vol)+"/"+volume.CheckpointFile, 60))
	r.Start(r.rebuiltNode)
	time.Sleep(5 * time.Second)
	r.rebuild(r.rebuiltNode, true)
	r.wait("the rebuild", func() bool { return !r.rebuilding(r.rebuiltNode) })
	if r.dataNodes == 3 {
		r.readWithoutRightCopy()
	}
}

// readWithoutRightCopy has the rebuilt node try a repair while it reaches only the wrong replica.
func (r *wrongBlockRun) readWithoutRightCopy() {
	right := slices.DeleteFunc(nodesUpTo(r.dataNodes), func(id uint64) bool { return id == r.wrongNode || id == r.rebuiltNode })[0]
	r.settle()
	r.Net.Isolate(right)
	defer r.Net.Rejoin(right)
	time.Sleep(15 * time.Second)
	r.Transfer(r.vol, r.rebuiltNode)
	if res, _ := r.Do(r.rebuiltNode, r.vol, readOp(r.file, mib, blockBytes), 20*time.Second); bytes.Equal(res.Data, r.badBytes) {
		r.t.Errorf("node %d has repaired its block from the wrong replica", r.rebuiltNode)
	}
}

func (r *wrongBlockRun) movePool() {
	if r.moved {
		return
	}
	r.moved = true
	for _, id := range nodesUpTo(r.dataNodes) {
		r.AddPool(id, "hdd")
	}
	r.gather()
	_, err := r.Node(1).Configure(r.t.Context(), "v", "pool", "hdd")
	r.must(err)
	time.Sleep(time.Minute)
	isOutside := func(s replica.ReplicaStatus) bool { return s.Pool != "hdd" }
	if replicas := r.status(1).Volumes[0].Replicas; r.first == "pool-move" && slices.ContainsFunc(replicas, isOutside) {
		r.t.Errorf("the move has not ended: %+v", replicas)
	}
}
