package replica

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/local"
	"trinas/replica/volume"
)

// This file prepares a node for an older release. That release replays only the log after the last
// checkpoint. So the node first stops newer operations (peers/limit.go), and then takes a checkpoint
// that covers those in its log. For a release up to 0.5.0, its replicas also change back to CRC checksums
// (local/checksums.go).

// olderRelease lists the newest formats that a release can read (DESIGN.md, Formats and releases).
type olderRelease struct {
	name                               string
	ops, checkpoint, cluster, identity int
}

func (r olderRelease) knowsPools() bool     { return r.identity >= datadir.PoolsFormat }
func (r olderRelease) knowsBadBlocks() bool { return r.ops >= volume.BadBlocksOp }
func (r olderRelease) knowsXXH3() bool      { return r.checkpoint > newestCRCCheckpoint }

// newestCRCCheckpoint is the last format of checkpoints without XXH3 checksums (Volume.CheckpointFormat).
const newestCRCCheckpoint = 4

// olderReleases is ordered from the newest to the oldest.
var olderReleases = []olderRelease{
	{name: "0.7.0", ops: volume.BadBlocksOp, checkpoint: 8, cluster: 5, identity: 4},
	{name: "0.6.0", ops: volume.BadBlocksOp, checkpoint: 8, cluster: 5, identity: 4},
	{name: "0.5.0", ops: volume.BadBlocksOp, checkpoint: 4, cluster: 5, identity: 4},
	{name: "0.4.0", ops: volume.LocalMergeOp, checkpoint: 4, cluster: 5, identity: 3},
	{name: "0.3.0", ops: volume.TrashOp, checkpoint: 4, cluster: 5, identity: 3},
	{name: "0.2.0", ops: volume.DisksOp, checkpoint: 3, cluster: 3, identity: 3},
	{name: "0.1.0", ops: 1, checkpoint: 1, cluster: 2, identity: 1},
}

// OlderReleases returns the releases that PrepareDowngrade knows, the newest first.
func OlderReleases() (names []string) {
	for _, r := range olderReleases {
		names = append(names, r.name)
	}
	return names
}

// Downgrade says how far a node is prepared for an older release. It is ready if there are no
// Obstacles, and it waits for nothing.
type Downgrade struct {
	// Obstacles prevent the downgrade. Each names its cause and the next step.
	Obstacles []string `json:"obstacles,omitempty"`
	// WaitsFor names a step that is still in progress.
	WaitsFor string `json:"waits_for,omitempty"`
	// Warnings name what the older release handles worse.
	Warnings []string `json:"warnings,omitempty"`
}

// PrepareDowngrade begins or continues to prepare this node for one of OlderReleases, and returns the
// progress without waiting. Call it again while the result has WaitsFor. An obstacle cancels the
// preparation, and so does a restart of the node.
func (n *Node) PrepareDowngrade(release string) (Downgrade, error) {
	i := slices.IndexFunc(olderReleases, func(r olderRelease) bool { return r.name == release })
	if i < 0 {
		return Downgrade{}, fmt.Errorf("release %.32q is unknown to this agent: give one of %s", release, strings.Join(OlderReleases(), ", "))
	}
	to := olderReleases[i]
	d := Downgrade{Obstacles: n.downgradeObstacles(to)}
	if len(d.Obstacles) == 0 && !n.IsWitness() {
		d = n.advanceDowngrade(to)
	}
	if len(d.Obstacles) > 0 {
		n.peers.EndLimit()
	}
	return d, nil
}

// downgradeObstacles returns the obstacles that no checkpoint removes.
func (n *Node) downgradeObstacles(to olderRelease) (found []string) {
	if s := n.cluster.State(); s.Format > to.cluster {
		found = append(found, fmt.Sprintf("the cluster has had %s, which release %s does not know: that cannot be undone",
			featureOfClusterState(&s), to.name))
	}
	id := n.keys.Identity()
	for _, p := range id.Pools {
		if !to.knowsPools() {
			found = append(found, fmt.Sprintf("this node has pool %s, and release %s knows no pools: move its volumes (trinas volume set VOLUME --pool default), "+
				"then run trinas pool remove %[1]s", p.Name, to.name))
		}
	}
	if !n.IsWitness() && id.WithPools(nil).Format > to.identity {
		found = append(found, fmt.Sprintf("this node has stored large writes outside its log, which release %s cannot read: that cannot be undone", to.name))
	}
	if n.IsWitness() {
		return found
	}
	if n.diskless != nil {
		return append(found, "this node runs without its data disk, so its stored formats are unknown: see trinas health")
	}
	for _, f := range n.failures() {
		found = append(found, fmt.Sprintf("%s is out of service on this node, so its stored formats are unknown: see trinas health", n.cluster.GroupSubject(uint64(f.ID))))
	}
	if damage := n.files.Summary(); damage != "" {
		found = append(found, damage+", and an older release may not start with that: see trinas health")
	}
	return found
}

func featureOfClusterState(s *cluster.State) string {
	switch {
	case s.HadSetting():
		return "a trash, restore points, a mirror or a muted problem"
	case s.HadQuota():
		return "a quota"
	}
	return "a witness"
}

// advanceDowngrade takes the next step towards a log that the release can replay.
func (n *Node) advanceDowngrade(to olderRelease) (d Downgrade) {
	if n.peers.LimitOps(to.ops, to.knowsXXH3()) {
		n.log.Info("this node is being prepared for a downgrade, and its volumes use no newer operations until it restarts",
			"event", "downgrade-begun", "release", to.name)
		n.supervisor.ResetCheckpointRound()
	}
	if unaware := n.peers.UnawareOfLimit(); len(unaware) > 0 {
		n.supervisor.ResetCheckpointRound() // that node may have proposed a newer operation since
		return Downgrade{WaitsFor: fmt.Sprintf("node %s to learn of the downgrade", n.cluster.NodeName(unaware[0]))}
	}
	pending, behind := n.supervisor.CheckpointAll()
	if len(pending) > 0 {
		return Downgrade{WaitsFor: "a checkpoint of " + n.cluster.GroupSubject(pending[0].ID)}
	}
	for _, g := range n.replicas.List() {
		title := n.cluster.GroupSubject(g.ID)
		switch {
		case slices.Contains(behind, g):
			d.Obstacles = append(d.Obstacles, title+" has no primary, or this node's replica is behind: try again when trinas status shows it UpToDate")
		case n.incarnations.LostTailOf(g.ID) != nil: // older releases would drop the restriction on its vote
			d.WaitsFor = title + " to recover from the lost end of this node's log"
		case g.Volume != nil:
			if obstacle := checkpointObstacle(g.Volume, to); obstacle != "" {
				d.Obstacles = append(d.Obstacles, title+": "+obstacle)
			}
			if !to.knowsXXH3() {
				n.awaitChecksums(g, &d)
			}
			if !to.knowsBadBlocks() && len(g.Volume.BadExtents()) > 0 {
				d.Warnings = append(d.Warnings, fmt.Sprintf("%s has bad blocks. Release %s does not report them, and stops a resync or a merge at one. "+
					"trinas verify lists them", title, to.name))
			}
		}
	}
	return d
}

// awaitChecksums adds what remains of a replica's change to CRC checksums to d.
func (n *Node) awaitChecksums(g *local.Replica, d *Downgrade) {
	title := n.cluster.GroupSubject(g.ID)
	_, moves := n.supervisor.PoolMoves()[volume.ID(g.ID)]
	switch percent, err := g.ConversionToCRC(); {
	case err != nil:
		d.Obstacles = append(d.Obstacles, fmt.Sprintf("the checksums of %s cannot be converted: %v: see trinas health, and try again", title, err))
	case percent < 100:
		d.WaitsFor = cmp.Or(d.WaitsFor, fmt.Sprintf("the conversion of the checksums of %s (%d %%)", title, percent))
	case moves: // the copy may have XXH3 checksums
		d.WaitsFor = cmp.Or(d.WaitsFor, "the move of "+title+" to another pool")
	}
}

// checkpointObstacle returns why a release cannot read a volume's checkpoint, or "".
func checkpointObstacle(v *volume.Volume, to olderRelease) string {
	format, err := v.CheckpointFormat()
	if err != nil {
		return fmt.Sprintf("%v: see trinas health", err)
	}
	if format > newestCRCCheckpoint { // awaitChecksums covers the difference
		format -= newestCRCCheckpoint
	}
	if format <= to.checkpoint {
		return ""
	}
	return fmt.Sprintf("release %s does not know %s", to.name, map[int]string{
		2: "snapshots and linked clones: delete them (trinas image snapshots), and wait until they have been merged",
		3: "disks over NBD: stop using NBD on all nodes, and deactivate the images that no guest uses (trinas image list)",
		4: `incremental checkpoints: set incremental_above = "0" in [checkpoint], and restart the agent`,
	}[format])
}
