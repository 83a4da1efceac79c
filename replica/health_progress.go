package replica

import (
	"math"

	"trinas/replica/cluster"
)

// LoopProgress is the progress of one of the node's essential loops. A loop hangs if it stays Busy
// for too long without a change in Steps.
type LoopProgress struct {
	Name  string // "log", "volume vms", "cluster"
	Steps uint64 // increases while the loop makes progress
	Busy  bool   // the loop has work to do
}

// LogVital is the Name in the log's LoopProgress.
const LogVital = "log"

// Vitals returns the progress of the log and of every group. The log is busy while it has data to
// write. A group is busy, because it must process ticks (Options.Heartbeat), unless it may be waiting
// for a disk. Vitals never blocks.
func (n *Node) Vitals() []LoopProgress {
	if n.wal == nil {
		return nil
	}
	steps, busy := n.wal.Progress()
	out := []LoopProgress{{Name: LogVital, Steps: steps, Busy: busy}}
	for _, g := range n.replicas.List() {
		name := g.Name
		if g.Volume != nil {
			name = "volume " + g.Name
		}
		// A restart cannot help a loop that waits for a disk, and would stop the other pools.
		out = append(out, LoopProgress{Name: name, Steps: g.Steps(), Busy: !g.Pool.IsBusy() && !n.pools.Default().Health.IsStalled()})
	}
	return out
}

// Abandon closes the connections to the other nodes, so that they need not wait to detect this
// node's failure. It is for a node whose log hangs, where Close would block. No other method may be
// called afterwards, except Close.
func (n *Node) Abandon() {
	n.env.Cancel()
	for _, g := range n.replicas.List() {
		go g.Resign() // ends the other nodes' calls that wait here; it may touch the disk
	}
	if err := n.net.Close(); err != nil {
		n.log.Debug("close the transport", "err", err)
	}
}

// Summary is the state of this node, as known without asking the others.
type Summary struct {
	Primary, Secondary []string // volumes, by the role of this node's replica
	Waiting            []string // volumes whose requests on this node are not served
	Alone              []string // volumes with a local replica and no primary
	Failed             []string // volumes whose local replica is out of service
	Resyncs            []Resync // local replicas that are resyncing
	Connected, Nodes   int      // reachable nodes, including this one, and all nodes
	Minority           bool     // the reachable nodes are no majority of the cluster group's voters
	LogSlow            bool     // the log's disk is slow
	Diskless           bool     // this node runs without its data directory
	Witness            bool     // this node is a witness
}

// Resync is the progress of a replica's resync, in percent.
type Resync struct {
	Volume  string
	Percent int
}

// Summary returns the state of this node. It never waits for another node.
func (n *Node) Summary() Summary {
	out := Summary{Connected: 1, Nodes: 1, Minority: !n.service.ReachOf(cluster.Group).Majority, LogSlow: n.speed.IsSlow(),
		Diskless: n.diskless != nil, Witness: n.IsWitness()}
	for _, w := range n.requests.Waits() {
		out.Waiting = append(out.Waiting, w.Volume)
	}
	for _, id := range n.peers.IDs() {
		out.Nodes++
		if n.net.Connected(id) {
			out.Connected++
		}
	}
	for _, g := range n.replicas.List() {
		if g.Volume == nil {
			continue
		}
		switch g.Leader() {
		case n.id:
			out.Primary = append(out.Primary, g.Name)
		case 0:
			out.Alone = append(out.Alone, g.Name)
		default:
			out.Secondary = append(out.Secondary, g.Name)
		}
		if r := g.Resyncs(); r != nil {
			percent := 100 * float64(r.DoneBytes) / math.Max(1, float64(r.TotalBytes))
			out.Resyncs = append(out.Resyncs, Resync{Volume: g.Name, Percent: int(percent)})
		}
	}
	for _, f := range n.failures() {
		out.Failed = append(out.Failed, n.cluster.VolumeName(f.ID))
	}
	return out
}
