package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/link"
	"trinas/replica/internal/quorum"
	"trinas/replica/text"
	"trinas/replica/volume"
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
// to release 0.2.0.
type ClusterHealth struct {
	Verdict  Verdict   `json:"verdict"`
	Problems []Problem `json:"problems"`
	// Muted has the problems that an admin has silenced. They do not count for the verdict.
	Muted []MutedProblem `json:"muted,omitempty"`
}

// Problem is one reason for a verdict.
type Problem struct {
	Severity Verdict `json:"severity"`
	Check    string  `json:"check"` // the kind, such as "node-unreachable"; stable for programs
	Text     string  `json:"text"`
	Next     string  `json:"next"` // the next step for the admin
	// Guests has the numbers of all affected guests, separated by spaces. Text may name only a few.
	Guests string `json:"guests,omitempty"`
	Object Object `json:"object,omitzero"`
}

const (
	nextNetwork = "check the cables, switch ports, MTU and firewall between them (trinas check)"
	// NextFreeInPool is the advice for one node's full pool.
	NextFreeInPool = "free space on that disk, or enlarge it: delete other programs' files, the trash, restore points or snapshots"
	nextFreeSpace  = "delete images or snapshots, discard unused blocks, or enlarge the file systems; then resume paused guests"

	// nearQuotaPercent is where health warns, as it does for a node's file system.
	nearQuotaPercent = 85
)

// Problems collects problems. One that several nodes report is listed once.
type Problems []Problem

// Add adds a problem whose text is formatted as by fmt.Sprintf.
func (l *Problems) Add(kind Kind, object Object, next, format string, args ...any) {
	l.AddAll(kind.Problem(object, next, format, args...))
}

// AddAll adds the problems that are not listed yet.
func (l *Problems) AddAll(problems ...Problem) {
	for _, p := range problems {
		at := slices.IndexFunc(*l, p.isSame)
		if at < 0 {
			*l = append(*l, p)
		} else if p.Object != (Object{}) {
			(*l)[at] = p
		}
	}
}

// isSame allows for an older agent, which reports the same problem without its Object.
func (p Problem) isSame(other Problem) bool {
	p.Object, other.Object = cmp.Or(p.Object, other.Object), cmp.Or(other.Object, p.Object)
	return p == other
}

// AddLinks adds the problems of the links between nodes a and b. Both nodes produce the same text,
// so each problem is listed once. A node that is down on all links is not reported here.
func (l *Problems) AddLinks(a, b string, links []link.Status) {
	pair := min(a, b) + " and " + max(a, b)
	for _, used := range links {
		if !used.InUse || used.State == link.Down || used.State == link.Refused {
			continue
		}
		if used.State.Faulty() {
			l.Add(LinkFaulty, OnNodes(a, b), nextNetwork, "the link between %s %s", pair, linkText(used.State))
		}
		if used.Fallback {
			l.Add(LinkFallback, OnNodes(a, b), nextNetwork, "traffic between %s uses a fallback link, because the preferred one is faulty", pair)
		} else if slices.ContainsFunc(links, func(spare link.Status) bool { return !spare.InUse && spare.Verified != 0 && spare.State.Faulty() }) {
			l.Add(FallbackFaulty, OnNodes(a, b), nextNetwork, "a fallback link between %s is faulty", pair)
		}
	}
}

// AddSlowReplicas adds the replicas that set the pace of a volume, according to its primary's status.
func (l *Problems) AddSlowReplicas(volumeName string, st *group.Status, nameOf func(node uint64) string) {
	const slows = "the replica on %s slows the writes to volume %s down: %s"
	if st.SlowDisk != 0 {
		node := nameOf(st.SlowDisk)
		l.Add(ReplicaSlow, Object{Nodes: node, Volume: volumeName}, "check the disk of the volume's pool on that node (trinas load, smartctl)",
			slows, node, volumeName, "its disk has at most half the speed of the others")
	}
	if st.SlowLog != 0 && st.SlowLog != st.SlowDisk {
		node := nameOf(st.SlowLog)
		l.Add(ReplicaSlow, Object{Nodes: node, Volume: volumeName}, "compare the nodes' disks (trinas load) and links (trinas check --network)",
			slows, node, volumeName, "its disks or its network link cannot keep up with the large writes")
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

// judge sets st.Health from the rest of st and from the problems that the nodes have reported.
func (st *Status) judge(reported []Problem, gaps []quorum.BrokenLink, v *View) {
	l := Problems{}
	for _, w := range st.Waits {
		where := Object{Nodes: w.Node, Volume: w.Volume}
		if w.Refused {
			l.Add(WritesRefused, where, w.Next, "writes to volume %s on %s are refused: %s", w.Volume, w.Node, w.Reason)
		} else {
			l.Add(GuestsWait, where, w.Next, "guests on %s wait for volume %s: %s", w.Node, w.Volume, w.Reason)
		}
	}
	if s := st.Cluster.Split; s != nil {
		l.Add(ClusterSplit, Object{Cluster: true}, "trinas status says how to end one of them",
			"there are two clusters: this node and %s have each acknowledged writes that the other side lacks", strings.Join(s.Nodes, ", "))
	}
	l.addClusterState(st, v.Leaderless)
	for i := range st.Nodes {
		l.addNode(st, &st.Nodes[i])
	}
	for _, g := range gaps {
		if a, b := st.nodeByID(g[0]), st.nodeByID(g[1]); a.Connected && b.Connected {
			l.addCut(a.Name, b.Name)
		}
	}
	l.AddAll(reported...)
	for i := range st.Volumes {
		l.addVolume(st, &st.Volumes[i])
	}
	if st.Margin.MayFail == 0 && len(l) == 0 && !isSingleNodeMirror(v.State) {
		next := "add nodes or replicas (trinas token, trinas volume replicas VOLUME NUMBER), or wait for a move to finish"
		if len(st.tally(nil).faults) > 0 {
			next = "stop no other node; if it lasts, see trinas node list, and the journal of that node"
		}
		l.Add(NoRedundancy, Object{Cluster: true}, next, "%s", st.Margin)
	}
	for i := range v.State.Volumes {
		l.addReleased(&v.State.Volumes[i], v.Now)
	}
	slices.SortStableFunc(l, func(a, b Problem) int { return cmp.Compare(b.Severity.Code(), a.Severity.Code()) })
	st.Health = withMutes(l, Mutes(v.State), v.Now)
}

// isSingleNodeMirror reports whether the cluster is a far site of one node, which needs no redundancy.
func isSingleNodeMirror(s *cluster.State) bool {
	for _, v := range s.Volumes {
		for key := range v.Settings {
			if strings.HasPrefix(key, cluster.MirrorPrefix) {
				return len(s.Nodes) == 1
			}
		}
	}
	return false
}

// addClusterState reports a cluster group without a primary. It ignores an election and this node's
// startup, because neither delays anything for long.
func (l *Problems) addClusterState(st *Status, leaderless time.Duration) {
	const next = "start the nodes that are down, or repair the network; see trinas status if they are lost permanently"
	voters := st.cluster.Voters
	majority := voters.HasMajority(slices.DeleteFunc(voters.All(), func(id uint64) bool {
		n := st.nodeByID(id)
		return !n.Connected || n.clusterFailed
	}))
	hearsPrimary := !st.Node.Witness || voters.Contains(st.Node.ID)
	switch {
	case st.Cluster.Primary == "" && (!majority || hearsPrimary && leaderless >= WaitLimit):
		l.Add(NoMajority, Object{Cluster: true}, next, "the cluster's state has no primary, so volumes and nodes cannot be changed")
	// A primary does not step down while a witness answers, even if that witness cannot store its votes.
	case st.Cluster.Primary == st.Node.Name && !majority:
		l.Add(NoMajority, Object{Cluster: true}, next, "the cluster's state has no majority, so volumes and nodes cannot be changed: %s", st.tally(nil).explain())
	}
}

func (l *Problems) addCut(a, b string) {
	l.Add(LinkCut, OnNodes(a, b), nextNetwork, "%s and %s are running and do not reach each other", min(a, b), max(a, b))
}

func (l *Problems) addNode(st *Status, n *NodeStatus) {
	switch {
	case n.Joining || n.Lost:
	case n.Leaving && !n.Connected:
		l.Add(NodeLeaving, OnNodes(n.Name), "wait until its replicas are rebuilt on other nodes: trinas status shows the progress",
			"node %s is unreachable, and is being replaced or removed", n.Name)
	case len(n.ReachedByList()) > 0:
		l.addCut(st.Node.Name, n.Name)
	case !n.Connected || linkInUse(n).State == link.Down:
		l.Add(NodeUnreachable, OnNodes(n.Name), fmt.Sprintf("start it or repair its network; if it was reinstalled and has its data disk, "+
			"run trinas node resume on %s; if it is lost permanently, trinas node replace %[1]s", n.Name),
			"node %s is unreachable", n.Name)
	case n.AddressTrouble != "":
		l.Add(AddressWrong, OnNodes(n.Name), n.AddressRemedy, "node %s %s", n.Name, n.AddressTrouble)
	}
	if n.Diskless != "" {
		l.Add(NodeDiskless, OnNodes(n.Name), "repair or mount the data disk or log device; if it is lost, mount an empty one and run trinas node rebuild on "+n.Name,
			"node %s runs without its data disk, and has no replica and no vote: %s", n.Name, n.Diskless)
	}
	l.addDiskErrors(n)
	l.addPools(n)
	if n.Twice != nil {
		l.Add(NodeTwice, OnNodes(n.Name), "stop the copy, and run trinas wipe on it", "node %s has been seen on two machines", n.Name)
	}
	if n.ClockAhead != 0 {
		l.Add(ClockOff, OnNodes(n.Name), "set up time synchronization on that node", "the clock of %s is off by %s", n.Name, n.ClockAhead.Abs().Round(time.Second))
	}
}

func (l *Problems) addVolume(st *Status, v *VolumeStatus) {
	if v.Primary == "" {
		reason, next := st.explainNoPrimary(v)
		l.Add(NoPrimary, Object{Volume: v.Name}, next, "volume %s is not served: %s", v.Name, reason)
	}
	l.addSpace(v)
	l.AddAll(v.BadBlockProblems()...)
	l.addOverdue(v)
	l.addMissingPool(st, v)
	if v.Missing > 0 {
		l.Add(ReplicaMissing, Object{Volume: v.Name}, fmt.Sprintf("create it on a node that has none (trinas volume rebuild %s NODE), or join a new node (trinas token)", v.Name),
			"volume %s lacks a replica", v.Name)
	}
	for _, r := range v.Replicas {
		replica := Object{Nodes: r.Node, Volume: v.Name}
		switch {
		case st.node(r.Node).Diskless != "", st.isInUnavailablePool(r): // addNode reports it once
		case r.State == Failed:
			l.Add(ReplicaFailed, replica, fmt.Sprintf("fix that cause; then run trinas volume retry %s on %s, or trinas volume rebuild %[1]s %[2]s", v.Name, r.Node),
				"the replica of volume %s on %s has failed: %s", v.Name, r.Node, r.Reason)
		case v.Primary != "" && r.State != UpToDate && st.node(r.Node).Connected:
			l.Add(ReplicaBehind, replica, "stop no other node until trinas status shows it UpToDate", "%s", st.faultOf(v, st.node(r.Node)).sentence)
		}
		l.addPoolMove(st, v, r)
		if r.Damaged > 0 {
			l.Add(ReplicaDamaged, replica, fmt.Sprintf("check that disk, then trinas verify %s --repair", v.Name),
				"the replica of volume %s on %s has %d damaged ranges", v.Name, r.Node, r.Damaged)
		}
	}
}

// addOverdue reports a volume whose replicas have not all been verified for two intervals.
func (l *Problems) addOverdue(v *VolumeStatus) {
	if v.Verify == nil || !v.Verify.Overdue {
		return
	}
	since := "for more than twice verify.interval"
	if v.Verify.Verified != nil {
		since = "since " + v.Verify.Verified.Format(time.DateOnly)
	}
	l.Add(VerifyOverdue, Object{Volume: v.Name},
		fmt.Sprintf("run trinas verify %s --repair, which says what it waits for; if it is too slow, raise verify.rate or verify.interval", v.Name),
		"volume %s has had no complete verification %s", v.Name, since)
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

// atQuota reports whether the volume is full because of its quota.
func (v *VolumeStatus) atQuota() bool {
	return v.Full && v.QuotaBytes > 0 && v.UsedBytes+volume.MaxIOBytes > v.QuotaBytes
}

// nextQuota is the next step for a volume that is at or near its quota.
func (v *VolumeStatus) nextQuota() string {
	return fmt.Sprintf("delete files or snapshots (trinas df %s), or raise the quota (trinas volume set %[1]s --quota SIZE)", v.Name)
}

// addSpace reports a volume that is full or near its quota.
func (l *Problems) addSpace(v *VolumeStatus) {
	switch {
	case v.atQuota():
		l.Add(VolumeFull, Object{Volume: v.Name}, v.nextQuota(), "volume %s has reached its quota of %s", v.Name, text.Bytes(v.QuotaBytes))
	case v.Full:
		l.Add(VolumeFull, Object{Volume: v.Name}, nextFreeSpace, "volume %s is full", v.Name)
	case v.QuotaBytes > 0 && v.UsedBytes >= v.QuotaBytes/100*nearQuotaPercent:
		l.Add(VolumeNearQuota, Object{Volume: v.Name}, v.nextQuota(), "volume %s uses more than %d %% of its quota of %s", v.Name, nearQuotaPercent, text.Bytes(v.QuotaBytes))
	}
}
