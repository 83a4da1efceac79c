package sim

import (
	"context"
	"sync"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// snapshotAcross takes a snapshot of a guest with two disks while it writes. The simulation has one volume,
// so both parts are in that. They still get a hold and an entry each, as in two volumes.
func (w *workload) snapshotAcross() {
	g := dependentWriter{do: func(_ volume.ID, op volume.Op) (volume.Result, bool) { return w.try(op) }}
	for range 2 {
		name := w.name("part")
		f := w.do(createOp(name, volume.RequestID{})).Obj.After
		g.disks = append(g.disks, replica.SnapshotPart{Volume: w.vol, Files: []volume.FileRef{{File: f.File, Gen: f.Gen, Path: name}}})
	}
	ctx, stop := context.WithCancel(w.ctx)
	var writing sync.WaitGroup
	writing.Go(func() { g.run(ctx, time.Millisecond) })
	time.Sleep(w.step.duration("after", 0, 100*time.Millisecond))
	name := w.name("across")
	err := w.request(w.step.node("node", w.dataNodes), "a snapshot of two parts", 5*time.Second, func(ctx context.Context, n *replica.Node) error {
		return n.SnapshotAcross(ctx, name, g.disks)
	})
	stop()
	if writing.Wait(); err == nil {
		w.watch.reached(commonMoment)
		if err := g.checkMoment(name); err != nil {
			w.t.Error(err)
		}
		g.deleteSnapshots(name)
	}
	for _, d := range g.disks {
		w.do(volume.Op{Kind: volume.Remove, File: volume.RootID, Gen: 1, Name: d.Files[0].Path})
	}
}
