package replica

import (
	"slices"
	"testing"

	"trinas/replica/cluster"
	"trinas/replica/internal/parttest"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// Goal: during a limit, neither this node nor one that has fetched its report uses a newer operation. A
// weaker limit does not replace a stricter one.
func TestLimitOps(t *testing.T) {
	const id = volume.ID(7)
	parttest.Run(t, parttest.Members(3, cluster.Volume{ID: id, Name: "v", Replicas: []uint64{1, 2, 3}}), func(t *testing.T, n *parttest.Node) {
		table := n.Peers
		fetch := func(by uint64) (r status.Report) {
			peers.AnnounceFeatures(&r)
			table.ApplyLimit(&r, by)
			return r
		}
		table.Gather(t.Context())
		if table.LimitOps(volume.BadBlocksOp, true); !table.Supports(peers.XXH3) {
			t.Error("the limit stops the checksums that it allows")
		}
		if !table.LimitOps(volume.BadBlocksOp, false) || table.LimitOps(volume.BadBlocksOp, true) || table.Supports(peers.XXH3) {
			t.Error("the stricter limit of checksums does not apply")
		}
		table.LimitOps(volume.LocalMergeOp, false)
		parttest.WantError(t, table.RequireKnownSupport(t.Context(), id, peers.BadBlockMarks), "node n1 is of an older version")
		if !table.AllSupport(id, peers.LocalMerges) {
			t.Error("the limit stops an operation that it allows")
		}
		if !table.LimitOps(volume.TrashOp, false) || table.LimitOps(volume.LocalMergeOp, false) || table.AllSupport(id, peers.LocalMergeOps) {
			t.Error("the stricter limit does not apply")
		}
		fetch(2)
		fetch(3)
		if peers.LocalMergeOps.ShownBy(1, fetch(2)) {
			t.Error("the report shows an operation that is held back")
		}
		if got := table.UnawareOfLimit(); !slices.Equal(got, []uint64{3}) {
			t.Errorf("unaware of the limit: %v, want node 3", got)
		}
		delete(n.Net.Reports, 3)
		if got := table.UnawareOfLimit(); len(got) > 0 {
			t.Errorf("the limit waits for the disconnected nodes %v", got)
		}
		table.EndLimit()
		if !table.AllSupport(id, peers.BadBlockMarks) || !peers.BadBlockMarks.ShownBy(1, fetch(2)) {
			t.Error("the limit has not ended")
		}
	})
}
