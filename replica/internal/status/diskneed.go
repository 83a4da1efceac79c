package status

import "slices"

// DiskNeed says how much the cluster needs the disk of a diskless node.
type DiskNeed int

const (
	// DiskNotNeeded means that all groups work without that disk.
	DiskNotNeeded DiskNeed = iota
	// MajorityNeedsDisk means that the cluster group or a volume of that node has no primary, or no
	// majority that can store a write. That is also so during an election.
	MajorityNeedsDisk
	// GuestsNeedDisk means that requests on some node wait for a volume of that node.
	GuestsNeedDisk
)

// NeedOfDisk returns how much the volumes with the given names need their replica on a diskless node.
func NeedOfDisk(st *Status, volumes []string) DiskNeed {
	// A refusal for lack of space counts only if it comes from the lack of a majority.
	if slices.ContainsFunc(st.Waits, func(w Wait) bool { return !w.Refused && slices.Contains(volumes, w.Volume) }) {
		return GuestsNeedDisk
	}
	for _, id := range BlockedVolumes(st) {
		if slices.Contains(volumes, st.volume(id).Name) {
			return MajorityNeedsDisk
		}
	}
	return DiskNotNeeded
}
