package daemon

import (
	"bytes"
	"context"
	"os"
	"regexp"
	"slices"
	"time"

	"trinas/agent/internal/timing"
	"trinas/agent/mounts"
	"trinas/nfsgw/drive"
	"trinas/replica"
	"trinas/replica/disk"
)

// A node that is reset leaves its guests' disks active. If it is back before HA has started the guests
// elsewhere, it is not fenced either, and the disks would stay active on it forever.

// BootFile, in the state directory, has the ID of the boot during which the agent last ran.
const BootFile = "boot"

// guestDisk matches the images that Proxmox activates before each use.
var guestDisk = regexp.MustCompile(`^images/[0-9]+/[^/]+$`)

// releaseAfterBoot deactivates the guests' disks that are still active on this node from an earlier boot.
func (d *daemon) releaseAfterBoot(ctx context.Context, s *services, unused bool) {
	now, earlier := d.bootIDs()
	if !unused || earlier == nil || bytes.Equal(now, earlier) {
		s.guarded.ReleaseStale(ctx, nil)
	} else if awaitService(ctx, s.node) {
		s.guarded.ReleaseStale(ctx, guestDisk.MatchString)
	}
	d.released.Store(ctx.Err() == nil)
	if now != nil && !bytes.Equal(now, earlier) && ctx.Err() == nil {
		if err := disk.ReplaceFile(d.stateDisk(), BootFile, now); err != nil {
			d.log.Debug("cannot record this boot", "err", err) // health reports the state directory
		}
	}
}

// bootIDs returns the ID of this boot, and the one on record. nil means unknown.
func (d *daemon) bootIDs() (now, earlier []byte) {
	now, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil || d.config.StateDir == "" {
		return nil, nil
	}
	earlier, _ = disk.ReadFile(d.stateDisk(), BootFile)
	return now, earlier
}

// volumesUnused reports whether nothing on this host has mounted a volume or opened an image. That is
// not certain after a reboot: a release that keeps no record of boots may have served guests since. Call it
// before the gateways serve.
func (d *daemon) volumesUnused(disks *drive.Server) bool {
	all, err := mounts.Read("/")
	return err == nil && !disks.HasHolders() && !slices.ContainsFunc(all, func(m mounts.Mount) bool { return m.Own(d.config.NFS.Listen) })
}

// awaitService waits until the node serves all volumes, and knows their primaries. It reports false if
// ctx ends first.
func awaitService(ctx context.Context, node *replica.Node) bool {
	unknown := func(v replica.VolumeStatus) bool { return v.Primary == "" }
	return timing.Poll(ctx, time.Second, func() (bool, error) {
		return len(node.Unserved()) == 0 && !slices.ContainsFunc(node.Status(ctx).Volumes, unknown), nil
	}) == nil
}
