package control

import (
	"context"
	"net/url"

	"trinas/replica/text"
)

// Space is the reply to GET /v1/space. With ?volume=NAME it has only that volume, and with
// ?images=1 it lists guests and images.
type Space struct {
	Volumes []VolumeSpace `json:"volumes"`
}

// VolumeSpace is the space of one volume. All sizes are those of one replica.
//
//	CapacityBytes = UsedBytes + FreeBytes
//	UsedBytes     = UniqueBytes + SharedBytes + OtherBytes + TrashBytes + ReclaimingBytes
type VolumeSpace struct {
	Volume string `json:"volume"`
	Pool   string `json:"pool,omitempty"` // "" for the default pool
	// Served is false while no primary reports. Capacity and free space are then unknown, and 0.
	Served        bool   `json:"served"`
	CapacityBytes uint64 `json:"capacity_bytes"`
	UsedBytes     uint64 `json:"used_bytes"`
	FreeBytes     uint64 `json:"free_bytes"`  // shared with the other volumes in the same nodes' pool
	QuotaBytes    uint64 `json:"quota_bytes"` // 0: none
	// ProvisionedBytes is the sum of the images' sizes, as their guests see them.
	ProvisionedBytes uint64 `json:"provisioned_bytes"`
	// Growth is absent until this node has watched the volume for a day.
	Growth *Growth `json:"growth,omitempty"`

	UniqueBytes     uint64 `json:"unique_bytes"`     // the sum over all images
	SharedBytes     uint64 `json:"shared_bytes"`     // that several files depend on, counted once
	OtherBytes      uint64 `json:"other_bytes"`      // the sum over Other
	TrashBytes      uint64 `json:"trash_bytes"`      // that only disks in the trash use, with their restore points
	ReclaimingBytes uint64 `json:"reclaiming_bytes"` // deleted, and about to be freed

	Other  []ContentSpace `json:"other"`
	Guests []GuestSpace   `json:"guests,omitempty"`

	// SizeUnknown means that no replica has reported UsedBytes.
	SizeUnknown bool `json:"size_unknown,omitempty"`
	// Outdated means that the numbers come from a replica that may lack recent writes.
	Outdated bool `json:"outdated,omitempty"`
	// Error says why no replica could be examined. The second sum does not hold then, and
	// ProvisionedBytes is unknown.
	Error string `json:"error,omitempty"`
}

// Growth is the trend of a volume's used space.
type Growth struct {
	BytesPerDay int64   `json:"bytes_per_day"` // negative if it shrinks
	OverDays    float64 `json:"over_days"`     // the period that was measured
	// DaysUntilFull also counts the growth of the other volumes in the same nodes' pool. It is
	// absent if the free space does not shrink.
	DaysUntilFull *float64 `json:"days_until_full,omitempty"`
}

// ContentSpace sums the files of one directory that are not images.
type ContentSpace struct {
	Content   string    `json:"content"`   // "backups", "ISO images", "container templates", "other files", ...
	Directory text.Name `json:"directory"` // "" for files that no other row has
	Files     int       `json:"files"`
	UsedBytes uint64    `json:"used_bytes"`
}

// ImageSizes describes an image, or the sum over the images of a guest.
type ImageSizes struct {
	SizeBytes uint64 `json:"size_bytes"` // as the guest sees it
	DataBytes uint64 `json:"data_bytes"` // the part of the current content that is allocated
	// UniqueBytes is what only the image and its snapshots use. Deleting both frees at least that.
	UniqueBytes uint64 `json:"unique_bytes"`
	// SharedBytes is the data that the image has in common with its origin or its clones. It
	// includes blocks that the image has since overwritten, while others still need them.
	SharedBytes uint64 `json:"shared_bytes"`
	Snapshots   int    `json:"snapshots"`
	Points      int    `json:"points"` // restore points
}

// GuestSpace is the space of one guest's images.
type GuestSpace struct {
	Guest string `json:"guest"` // its number; "" for the images outside images/NUMBER
	ImageSizes
	Images []ImageSpace `json:"images"`
}

// ImageSpace is the space of one image.
type ImageSpace struct {
	Path    text.Name `json:"path"`
	Removed bool      `json:"removed,omitempty"` // only its snapshots are left
	ImageSizes
	// Origin is the image that this one is a clone of, or its qcow2 backing file.
	Origin         text.Name `json:"origin,omitempty"`
	OriginSnapshot string    `json:"origin_snapshot,omitempty"`
}

type quotaRequest struct {
	QuotaBytes uint64 `json:"quota_bytes"` // 0: none
	Force      bool   `json:"force,omitempty"`
}

// Space returns the space of a volume, or of all volumes if name is "". images adds guests and
// images.
func (c *Client) Space(ctx context.Context, name string, images bool) (Space, error) {
	return getSpace.ask(ctx, c, withFlag(url.Values{"volume": {name}}, "images", images))
}

// SetQuota limits a volume's used space; 0 removes the limit. force allows a quota that the volume
// has already reached.
func (c *Client) SetQuota(ctx context.Context, name string, quotaBytes uint64, force bool) error {
	return errorOf(postQuota.call(ctx, c, quotaRequest{quotaBytes, force}, name))
}
