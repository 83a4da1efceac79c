package local

import (
	"fmt"

	"trinas/replica/cluster"
	"trinas/replica/internal/status"
)

// Problems reports the resyncs that make no progress.
func (sv *Supervisor) Problems() (l status.Problems) {
	for _, g := range sv.Replicas.List() {
		if why := g.ResyncStuck(); why != "" {
			l.Add(status.ResyncStuck, status.OnReplica(sv.Cluster, sv.Name, g.ID), "check the network, the disk and the free space on that node; raise log.limit",
				"the resync of volume %s on %s is stuck: %s", g.Name, sv.Name, why)
		}
	}
	return l
}

// AddHealth adds the replicas that are out of service or resync to the node's health.
func (sv *Supervisor) AddHealth(j *status.Judgement) {
	for _, f := range sv.Failures() {
		switch {
		case f.ID == cluster.Group:
			j.Add(status.Degraded, "its copy of the cluster's state has failed")
		case f.Rebuilding:
			j.Add(status.Degraded, fmt.Sprintf("its replica of volume %s is being rebuilt", sv.Cluster.VolumeName(f.ID)))
		default:
			j.Add(status.Degraded, fmt.Sprintf("its replica of volume %s has failed", sv.Cluster.VolumeName(f.ID)))
		}
	}
	for _, g := range sv.Replicas.List() {
		if r := g.Resyncs(); r != nil && g.Volume != nil {
			j.Add(status.Degraded, fmt.Sprintf("its replica of volume %s is being brought up to date", g.Name))
		}
	}
}
