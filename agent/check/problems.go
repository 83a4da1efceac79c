package check

import (
	"context"
	"path/filepath"
	"slices"

	"trinas/agent/internal/problem"
	"trinas/agent/internal/sizing"
	"trinas/agent/mounts"
	"trinas/replica"
)

// Problems returns the lasting risks among the findings, as problems for trinas health. It is cheap, touches no
// data disk, and works in the agent's sandbox. s.Member must be set.
func Problems(ctx context.Context, s Subject, h Host) (found []replica.Problem) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	node := s.Member.Node
	add := func(kind problem.Kind, lead string, findings ...Finding) {
		for _, f := range findings {
			if f.Level == Warning || f.Level == Error && kind != problem.MetadataNearFull { // the node reports full metadata
				found = append(found, kind.Problem(replica.ProblemObject{Nodes: node}, "on "+node+": "+f.Do, "node %s%s%s", node, lead, f.Text))
			}
		}
	}
	// systemctl would need D-Bus, because the agent is not root.
	if links, _ := filepath.Glob(filepath.Join(h.Root, "etc/systemd/system/*/trinas.service")); len(links) == 0 {
		add(problem.UnitDisabled, ": ", notEnabled("disabled"))
	}
	all, _ := mounts.Read(h.Root) // trinas check reports a failure
	for _, m := range all {
		if m.Own(s.Config.NFS.Listen) && isSoft(m) {
			add(problem.MountSoft, ": ", judgeMount(m))
		}
	}
	add(problem.MetadataNearFull, ": ", judgeTables(s, sizing.Machine{}))
	add(problem.ReadsUnconfirmed, " ", checkMachine(ctx, s, h)...)
	if s.Probe != nil && slices.ContainsFunc(s.Probe.Peers, func(p replica.PeerProbe) bool { return p.Error == "" && p.Version != s.AgentVersion }) {
		found = append(found, problem.VersionsDiffer.Problem(replica.ProblemObject{Cluster: true},
			"trinas check lists them; "+nextSameVersion, "the nodes run different versions of trinas"))
	}
	return found
}
