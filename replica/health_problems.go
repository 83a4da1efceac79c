package replica

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/link"
	"trinas/replica/internal/quorum"
	"trinas/replica/text"
)

// Verdict is the health of a cluster in one word, following the convention of monitoring plugins.
type Verdict string

const (
	OK       Verdict = "OK"
	Warning  Verdict = "WARNING"  // guests are served, and something needs attention
	Critical Verdict = "CRITICAL" // guests are not served, or their data is at risk
)

// Code returns the exit status for a monitoring plugin: 0, 1 or 2.
func (v Verdict) Code() int { return max(0, slices.Index([]Verdict{OK, Warning, Critical}, v)) }

// ClusterHealth is the verdict with its reasons, worst first. It is zero in the status of agents up
// to commit daec1dc.
type ClusterHealth struct {
	Verdict  Verdict   `json:"verdict"`
	Problems []Problem `json:"problems"`
}

// Problem is one reason for a verdict.
type Problem struct {
	Severity Verdict `json:"severity"`
	Check    string  `json:"check"` // the kind, such as "node-unreachable"; stable for programs
	Text     string  `json:"text"`
	Next     string  `json:"next"` // the next step for the admin
}

const (
	nextNetwork   = "check the cables, switch ports, MTU and firewall between them (trinas check)"
	nextFreeSpace = "delete images or snapshots, discard unused blocks, or enlarge the file systems; then resume paused guests"

	checkNodeFull = "node-full" // its text begins with the node's name

	checkWitnessFailed = "witness-failed"

	// slowWitness is the latency of a synced write at which a witness is reported as slow. A
	// failover needs several such writes in a row.
	slowWitness = 500 * time.Millisecond
)

// problemList collects problems. One that several nodes report is listed once.
type problemList []Problem

func (l *problemList) add(severity Verdict, check, next, format string, args ...any) {
	l.addAll(Problem{Severity: severity, Check: check, Text: fmt.Sprintf(format, args...), Next: next})
}

func (l *problemList) addAll(problems ...Problem) {
	for _, p := range problems {
		if !slices.Contains(*l, p) {
			*l = append(*l, p)
		}
	}
}

// ownProblems returns the problems that only this node can see, for its report. High load is not
// among them, because a busy node is not a broken one.
func (n *Node) ownProblems() (l problemList) {
	name := n.identity.Name
	l.addAll(n.damageProblems()...)
	if n.speed.isSlow() {
		l.add(Warning, "log-slow", "check the disk under its data directory (trinas load, smartctl)", "the disk of the log on %s is slow", name)
	}
	if lack := n.lowSpaceText(); lack != "" {
		l.add(Warning, checkNodeFull, "free space on that node", "%s accepts no new data: %s", name, lack)
	}
	if n.freeSpace().tablesFull {
		l.add(Warning, "metadata-full", "delete snapshots, or raise memory.tables on that node",
			"the volumes' metadata on %s has reached its memory limit of %s, so it refuses snapshots and clones", name, text.Bytes(uint64(n.opt.TableBytes)))
	}
	if n.hasLostState() {
		l.add(Warning, "node-restored", "keep the other nodes running until it has caught up", "%s was restored from a backup and has no vote yet", name)
	}
	if n.IsWitness() {
		if err := n.witness.Failure(); err != nil {
			l.add(Warning, checkWitnessFailed, "repair its disk", "the witness %s cannot store its votes: %v", name, err)
		} else if took := n.witness.SaveTime(); took >= slowWitness {
			l.add(Warning, "witness-slow", "move its data directory to a faster disk",
				"the witness %s takes %s for a synced write, and a failover takes several times as long", name, took.Round(100*time.Millisecond))
		}
	}
	for _, g := range n.groupList() {
		if why := g.ResyncStuck(); why != "" {
			l.add(Warning, "resync-stuck", "check the network, the disk and the free space on that node; raise log.limit",
				"the resync of volume %s on %s is stuck: %s", g.Name, name, why)
		}
	}
	for _, id := range *n.links.peers.Load() {
		l.addLinks(name, n.cluster.NodeName(id), n.links.monitor.Links(id))
	}
	n.peerReports.mu.Lock()
	defer n.peerReports.mu.Unlock()
	l.addAll(n.peerReports.own.Problems...)
	return l
}

// addLinks adds the problems of the links between nodes a and b. Both nodes produce the same text,
// so each problem is listed once. A node that is down on all links is not reported here.
func (l *problemList) addLinks(a, b string, links []LinkStatus) {
	pair := min(a, b) + " and " + max(a, b)
	for _, used := range links {
		if !used.InUse || used.State == link.Down || used.State == link.Refused {
			continue
		}
		if used.State.Faulty() {
			l.add(Warning, "link-faulty", nextNetwork, "the link between %s %s", pair, linkText(used.State))
		}
		if used.Fallback {
			l.add(Warning, "link-fallback", nextNetwork, "traffic between %s uses a fallback link, because the preferred one is faulty", pair)
		} else if slices.ContainsFunc(links, func(spare LinkStatus) bool { return !spare.InUse && spare.Verified != 0 && spare.State.Faulty() }) {
			l.add(Warning, "fallback-faulty", nextNetwork, "a fallback link between %s is faulty", pair)
		}
	}
}

// linkText completes "the link ...".
func linkText(s link.State) string {
	switch s {
	case link.LosesLarge:
		return "loses large packets, as with a wrong MTU"
	case link.Slow:
		return "is slower than 20 Mbit/s, or loses many packets"
	case link.Unstable:
		return "has failed within the last " + link.StableAfter.String()
	}
	return "is " + string(s)
}

func linkInUse(n *NodeStatus) LinkStatus {
	if i := slices.IndexFunc(n.LinkList(), func(l LinkStatus) bool { return l.InUse }); i >= 0 {
		return n.LinkList()[i]
	}
	return LinkStatus{State: link.Unknown}
}

// node returns a node's status, or an empty status if there is no such node.
func (st *Status) node(name string) *NodeStatus {
	if i := slices.IndexFunc(st.Nodes, func(n NodeStatus) bool { return n.Name == name }); i >= 0 {
		return &st.Nodes[i]
	}
	return &NodeStatus{}
}

// judge sets st.Health from the rest of st and from the problems that the nodes have reported.
// leaderless is how long this node has known no primary of the cluster group.
func (st *Status) judge(reported []Problem, gaps []quorum.BrokenLink, leaderless time.Duration) {
	l := problemList{}
	for _, w := range st.Waits {
		if w.Refused {
			l.add(Critical, "writes-refused", w.Next, "writes to volume %s on %s are refused: %s", w.Volume, w.Node, w.Reason)
		} else {
			l.add(Critical, "guests-wait", w.Next, "guests on %s wait for volume %s: %s", w.Node, w.Volume, w.Reason)
		}
	}
	if s := st.Cluster.Split; s != nil {
		l.add(Critical, "split", "trinas status says how to end one of them",
			"there are two clusters: this node and %s have each acknowledged writes that the other side lacks", strings.Join(s.Nodes, ", "))
	}
	l.addClusterState(st, leaderless)
	for i := range st.Nodes {
		l.addNode(st, &st.Nodes[i])
	}
	for _, g := range gaps {
		if a, b := st.nodeByID(g[0]), st.nodeByID(g[1]); a.Connected && b.Connected {
			l.addCut(a.Name, b.Name)
		}
	}
	l.addAll(reported...)
	for i := range st.Volumes {
		l.addVolume(st, &st.Volumes[i])
	}
	if st.Margin.MayFail == 0 && len(l) == 0 {
		next := "add nodes or replicas (trinas token, trinas volume replicas), or wait for a move to finish"
		if len(st.tally(nil, 0).faults) > 0 {
			next = "stop no other node; if it lasts, see trinas node list, and the journal of that node"
		}
		l.add(Warning, "no-redundancy", next, "%s", st.Margin)
	}
	slices.SortStableFunc(l, func(a, b Problem) int { return cmp.Compare(b.Severity.Code(), a.Severity.Code()) })
	if st.Health = (ClusterHealth{Verdict: OK, Problems: l}); len(l) > 0 {
		st.Health.Verdict = l[0].Severity
	}
}

// addClusterState reports a cluster group without a primary. It ignores an election and this node's
// startup, because neither delays anything for long.
func (l *problemList) addClusterState(st *Status, leaderless time.Duration) {
	const next = "start the nodes that are down, or repair the network; see trinas status if they are lost permanently"
	voters := st.cluster.Voters
	majority := voters.HasMajority(slices.DeleteFunc(voters.All(), func(id uint64) bool {
		n := st.nodeByID(id)
		return !n.Connected || n.clusterFailed
	}))
	hearsPrimary := !st.Node.Witness || voters.Contains(st.Node.ID)
	switch {
	case st.Cluster.Primary == "" && (!majority || hearsPrimary && leaderless >= WaitLimit):
		l.add(Critical, "no-majority", next, "the cluster's state has no primary, so volumes and nodes cannot be changed")
	// A primary does not step down while a witness answers, even if that witness cannot store its votes.
	case st.Cluster.Primary == st.Node.Name && !majority:
		l.add(Critical, "no-majority", next, "the cluster's state has no majority, so volumes and nodes cannot be changed: %s", st.tally(nil, 0).explain())
	}
}

// noteClusterPrimary keeps n.clusterLed up to date. It is called several times a second.
func (n *Node) noteClusterPrimary(now time.Duration) {
	if n.leaderOf(cluster.Group) != 0 {
		n.clusterLed.Store(int64(now))
	}
}

func (l *problemList) addCut(a, b string) {
	l.add(Warning, "link-cut", nextNetwork, "%s and %s are running and do not reach each other", min(a, b), max(a, b))
}

func (l *problemList) addNode(st *Status, n *NodeStatus) {
	switch {
	case n.Joining || n.Lost:
	case n.Leaving && !n.Connected:
		l.add(Warning, "node-leaving", "wait until its replicas are rebuilt on other nodes: trinas status shows the progress",
			"node %s is unreachable, and is being replaced or removed", n.Name)
	case len(n.ReachedByList()) > 0:
		l.addCut(st.Node.Name, n.Name)
	case !n.Connected || linkInUse(n).State == link.Down:
		l.add(Warning, "node-unreachable", fmt.Sprintf("start it or repair its network; if it is lost permanently, trinas node replace %s", n.Name),
			"node %s is unreachable", n.Name)
	case n.AddressTrouble != "":
		l.add(Warning, "address", n.AddressRemedy, "node %s %s", n.Name, n.AddressTrouble)
	}
	if n.Twice != nil {
		l.add(Warning, "node-twice", "stop the copy, and run trinas wipe on it", "node %s has been seen on two machines", n.Name)
	}
	if n.ClockAhead != 0 {
		l.add(Warning, "clock", "set up time synchronization on that node", "the clock of %s is off by %s", n.Name, n.ClockAhead.Abs().Round(time.Second))
	}
}

func (l *problemList) addVolume(st *Status, v *VolumeStatus) {
	if v.Primary == "" {
		reason, next := st.explainNoPrimary(v)
		l.add(Critical, "no-primary", next, "volume %s is not served: %s", v.Name, reason)
	}
	l.addSpace(v)
	if v.Missing > 0 {
		l.add(Warning, "replica-missing", "create it on a node that has none (trinas volume rebuild), or join a new node (trinas token)", "volume %s lacks a replica", v.Name)
	}
	for _, r := range v.Replicas {
		switch {
		case r.State == Failed:
			l.add(Warning, "replica-failed", fmt.Sprintf("fix that cause; then trinas volume retry %s, or trinas volume rebuild %[1]s, on %s", v.Name, r.Node),
				"the replica of volume %s on %s has failed: %s", v.Name, r.Node, r.Reason)
		case v.Primary != "" && r.State != UpToDate && st.node(r.Node).Connected:
			l.add(Warning, "replica-behind", "stop no other node until trinas status shows it UpToDate", "%s", st.faultOf(v, st.node(r.Node)).sentence)
		}
		if r.Damaged > 0 {
			l.add(Warning, "replica-damaged", fmt.Sprintf("check that disk, then trinas verify %s --repair", v.Name),
				"the replica of volume %s on %s has %d damaged ranges", v.Name, r.Node, r.Damaged)
		}
	}
}

func (st *Status) explainNoPrimary(v *VolumeStatus) (reason, next string) {
	var away, failed []string
	cut := false
	for _, r := range v.Replicas {
		if n := st.node(r.Node); !n.Connected || linkInUse(n).State.Faulty() && linkInUse(n).State != link.Unstable {
			away, cut = append(away, r.Node), cut || n.Connected || len(n.ReachedByList()) > 0
		} else if r.State == Failed {
			failed = append(failed, r.Node)
		}
	}
	next = "start " + strings.Join(away, ", ") + "; see trinas status if that is impossible"
	if cut {
		next = nextNetwork
	}
	switch {
	case len(away) > 0 && v.Newest != "":
		return fmt.Sprintf("%s alone has its newest writes, and %s does not reach it", v.Newest, st.Node.Name), next
	case len(away) > 0:
		return fmt.Sprintf("%s knows no primary, and has no working link to %s", st.Node.Name, strings.Join(away, ", ")), next
	case len(failed) > 0:
		return "it has no primary, and its replicas on " + strings.Join(failed, ", ") + " have failed", "trinas status says why they have failed"
	}
	return "it has no primary yet", "wait a few seconds for the election; if it stays so, see trinas events"
}
