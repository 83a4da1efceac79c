package cluster

// DefaultPool is the name of the pool in a node's data directory.
const DefaultPool = "default"

// These are all keys in a volume's settings. They are stored, so never change one. A prefix ends in a
// slash and begins a family of keys. All of them together may have MaxSettings entries per volume.
const (
	// TrashSetting is how long removed disks are kept, as time.Duration prints it. Without it, the trash is off.
	TrashSetting = "trash"
	// PoolSetting is the storage pool in which the volume's replicas belong. Without it, that is DefaultPool.
	PoolSetting = "pool"
	// WhenFullSetting, with the value replica.KeepPoints, keeps restore points although space is short.
	WhenFullSetting = "when-full"
	// ReleasedSetting records the last deletions for lack of space.
	ReleasedSetting = "released"

	// PointsSetting is the volume's schedule of restore points.
	PointsSetting = "points"
	// PointsPrefix and a guest's number is that guest's exception from the schedule.
	PointsPrefix = "points/"
	// GuestPrefix and a guest's number identifies the guest to which that exception belongs.
	GuestPrefix = "guest/"
	// TestPrefix and a guest's number is its last restore test. For a mirror's copy, the mirror's ID and
	// a slash precede the number.
	TestPrefix = "test/"

	// MirrorPrefix and a pair's ID describes a mirror, at the site that keeps the copies.
	MirrorPrefix = "mirror/"
	// OfferPrefix and a pair's ID describes an offer, at the site that runs the guests.
	OfferPrefix = "offer/"
	// OfferKeyPrefix and a pair's ID names the key that this offer accepts. It is a setting of its own, so
	// that a renewal cannot undo a revocation.
	OfferKeyPrefix = "offer-key/"

	// MutePrefix begins the key of a muted problem. The cluster has no settings of its own, so any
	// volume may hold it.
	MutePrefix = "mute/"
)
