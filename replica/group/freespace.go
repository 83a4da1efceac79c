package group

// FreeSpace describes the free space on a node's disk. It holds the free bytes, which are a
// multiple of the disk's block size, and flags in the lowest bits. It is sent in this form in
// heartbeat responses (transport.Message.Free). Older nodes send only the bytes there, and 1 for a
// full disk. The flags share the field because nodes of the first release reject frames with
// unknown fields.
type FreeSpace uint64

const (
	// FewFiles means that the free inodes are below the reserve, or that the volumes' tables have
	// exceeded their memory limit.
	FewFiles FreeSpace = 1 << iota
	// LastFiles means that the free inodes are below half of the reserve.
	LastFiles
	// HoldsBack means that the node rejects entries for which it has no space. An older node
	// accepts all entries, and its replica then fails.
	HoldsBack
	// NoWrites means that the node has no space even for overwrites. It may still have free bytes,
	// if only its log device is full. An older node reads this bit as 8 free bytes.
	NoWrites
	FreeSpaceFlags = FewFiles | LastFiles | HoldsBack | NoWrites
)

func (r FreeSpace) Bytes() uint64 { return uint64(r &^ FreeSpaceFlags) }

// usableBytes returns the free bytes that writes can fill.
func (r FreeSpace) usableBytes() uint64 {
	if r&NoWrites != 0 {
		return 0
	}
	return r.Bytes()
}

// beyond returns the free bytes in excess of reserve, or 0.
func beyond(free, reserve uint64) uint64 { return free - min(free, reserve) }

// FreeBytesLeft returns how many bytes can still be written to the volume: DiskBytesLeft, limited
// by its quota. Proposals in flight do not count as used yet, so the volume can exceed its quota by
// their size.
func (g *Group) FreeBytesLeft() uint64 { return g.space.freeBytes() }

// DiskBytesLeft returns the free space beyond the reserve that a majority of the volume's replicas
// has. It returns 0 on a leader that is itself full and has found no member to hand over to.
func (g *Group) DiskBytesLeft() uint64 { return g.space.diskBytes() }

// SpareBytes is like FreeBytesLeft, but ignores the shortages that are not the volume's own: a full log, a
// full disk on this node alone, and the absence of a member. It is called on the leader.
func (g *Group) SpareBytes() uint64 { return g.space.spareBytes() }

// Headroom is the free space beyond the reserve on the data disks of a majority. It is negative within the
// reserve. It ignores the quota and the logs.
type Headroom struct {
	PresentBytes  int64  // among the members that answer
	CompleteBytes int64  // if each member whose space is unknown had plenty
	Node          uint64 // the member whose disk determines PresentBytes
}

// Headroom is valid on the leader.
func (g *Group) Headroom() Headroom {
	reserve := int64(g.space.reserveBytes)
	return Headroom{PresentBytes: int64(g.space.majorityDataBytes.Load()) - reserve,
		CompleteBytes: int64(g.space.completeDataBytes.Load()) - reserve, Node: g.space.limitingNode.Load()}
}

// IsShortOfSpace reports whether a volume is at its quota, or the pool of one of its voters is full. It is valid on the leader.
func (g *Group) IsShortOfSpace() bool {
	return g.Volume != nil && (g.space.isAtQuota() || len(g.space.fullMembers()) > 0)
}
