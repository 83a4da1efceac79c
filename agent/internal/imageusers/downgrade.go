package imageusers

import (
	"fmt"
	"slices"

	"trinas/replica"
)

// lastWithoutCachedName is the newest release that refuses the names of drive.CachedName. Their guests would hang.
const lastWithoutCachedName = "0.7.0"

// PrepareDowngrade adds the disks with a write cache to the node's obstacles.
func (n *Node) PrepareDowngrade(release string) (replica.Downgrade, error) {
	d, err := n.base.PrepareDowngrade(release)
	newestFirst := replica.OlderReleases()
	if n.disks.Stats().WriteCaches > 0 && slices.Index(newestFirst, release) >= slices.Index(newestFirst, lastWithoutCachedName) {
		d.Obstacles = append(d.Obstacles, fmt.Sprintf("guests on this node have a write cache, which release %s cannot take over: "+
			"run pvesm set STORAGE --delete trinas-write-cache, and then stop or live-migrate the VMs with cache=writeback", release))
	}
	return d, err
}
