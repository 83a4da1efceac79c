package status

// This file keeps the exported names of earlier releases.

// Deprecated: Use DataNodes.
func (v *VolumeStatus) Keepers() (nodes []string) { return v.DataNodes() }
