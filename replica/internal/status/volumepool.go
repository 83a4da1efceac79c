package status

import (
	"cmp"

	"trinas/replica/cluster"
)

// Pool returns the name of the pool in which the volume's replicas belong.
func (v *VolumeStatus) Pool() string {
	return cmp.Or(v.Settings[cluster.PoolSetting], cluster.DefaultPool)
}

// PoolOf returns the name of the pool that holds one of the volume's replicas, or "" for a witness. The
// replica of an unreachable node is assumed to be where it belongs.
func (v *VolumeStatus) PoolOf(r ReplicaStatus) string {
	switch {
	case r.Role == RoleWitness:
		return ""
	case r.Pool == "" && r.PoolMove == nil:
		return v.Pool()
	}
	return cmp.Or(r.Pool, cluster.DefaultPool)
}
