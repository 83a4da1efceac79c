package status

import (
	"fmt"
	"strings"
	"time"

	"trinas/replica/volume"
)

// WaitLimit is how long a request may take before it is reported. A failover takes less.
const WaitLimit = 5 * time.Second

// Wait reports that one node's requests for one volume are unanswered or are being refused.
type Wait struct {
	Node   string    `json:"node"`
	Volume string    `json:"volume"`
	Since  time.Time `json:"since"`
	// Requests counts the requests unanswered for WaitLimit or longer. Clients that were told to
	// retry are not counted.
	Requests int    `json:"requests"`
	Refused  bool   `json:"refused,omitempty"` // writes get ENOSPC
	Reason   string `json:"reason"`
	Next     string `json:"next"`
}

// ExplainWait returns the most likely reason why this node's requests for a volume are not served,
// and the next step for the admin. st is nil if the node could not get its own status in time.
func ExplainWait(st *Status, id volume.ID, refused bool) (reason, next string) {
	if st == nil {
		return "a disk of this node does not answer", "check its disks and its free memory (trinas load, smartctl), and see the kernel's log"
	}
	v := st.volume(id)
	t, fullIDs := st.tally(v), st.fullNodes(v)
	full := st.namesOf(fullIDs)
	switch primary := st.node(v.Primary); {
	// A refusal is reported for a while, during which the quota may have been raised.
	case refused && (v.atQuota() || v.QuotaBytes > 0 && v.FreeBytes < v.DiskFreeBytes):
		return "the volume has reached its quota", v.nextQuota()
	case refused:
		return "the volume is full", nextFreeSpace
	case t.voters.HasMajority(fullIDs):
		return "no space is left on " + strings.Join(full, ", "), nextFreeSpace
	case v.Primary == "":
		return st.explainNoPrimary(v)
	case linkInUse(primary).State.Faulty():
		return fmt.Sprintf("the link to the primary, %s, %s", v.Primary, linkText(linkInUse(primary).State)), nextNetwork
	case t.spare < 0 && len(full) > 0:
		return "a majority of the replicas has to store each write, and " + t.explain(),
			"free some space on " + strings.Join(full, ", ") + ", and start the nodes that are down"
	case t.spare < 0:
		return "a majority of the replicas has to store each write, and " + t.explain(),
			"start the nodes that are down, and let a resync finish: trinas status shows its progress"
	case primary.HealthReason != "":
		return fmt.Sprintf("the primary, %s, does not answer in time: %s", v.Primary, primary.HealthReason), "see trinas load, and the journal on " + v.Primary
	}
	return fmt.Sprintf("the primary, %s, does not answer in time, and no fault is known", v.Primary),
		"look for a slow disk or network with trinas load, and see the journal on " + v.Primary
}

// fullNodes returns the nodes of a volume that report that they accept no new data.
func (st *Status) fullNodes(v *VolumeStatus) (ids []uint64) {
	for _, r := range v.Replicas {
		if st.isFull(r) {
			ids = append(ids, st.node(r.Node).ID)
		}
	}
	return ids
}

// IsFull reports whether a volume exists, and refuses writes that need space.
func IsFull(st *Status, id volume.ID) bool { return st.volume(id).Full }
