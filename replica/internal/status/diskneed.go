package status

import (
	"slices"

	"trinas/replica/internal/diskhealth"
)

// DiskNeed says how much the cluster needs the disk of a diskless node.
type DiskNeed int

// The values are those of diskhealth.Need.
const (
	DiskNotNeeded     = DiskNeed(diskhealth.NotNeeded)
	MajorityNeedsDisk = DiskNeed(diskhealth.MajorityNeeds)
	GuestsNeedDisk    = DiskNeed(diskhealth.GuestsNeed)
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
