package local

import (
	"errors"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// parkRetry is the pause after a replica's log entries could not be parked.
const parkRetry = time.Minute

// parkLogs keeps the replicas that are out of service from making the shared log grow (wal/park.go).
// Run calls it.
func (sv *Supervisor) parkLogs() {
	// Replicas in service compact the log to half of its limit.
	if sv.WAL == nil || sv.WAL.Bytes() <= sv.LogBytes/4*3 || sv.Clock() < sv.parkAfter {
		return
	}
	for _, group := range sv.WAL.Oldest() {
		id := volume.ID(group)
		if id == cluster.Group || sv.Replicas.Get(group) != nil || sv.FailureOf(id) == nil {
			continue
		}
		err := sv.awaitLogWrites(group)
		if err == nil {
			err = sv.WAL.Park(group)
		}
		if err != nil {
			sv.parkAfter = sv.Clock() + parkRetry
			sv.Log.Warn("the log grows, because the entries of a replica that is out of service cannot be moved out of it", "event", "log-pinned",
				"volume", sv.Cluster.VolumeName(id), "err", err)
		}
	}
}

// unparkLog brings a replica's log entries back before it is opened.
func (sv *Supervisor) unparkLog(id volume.ID) error {
	err := sv.WAL.Unpark(uint64(id))
	if errors.Is(err, wal.ErrDamaged) { // its advice is for the whole log
		return fmt.Errorf("%w: the log entries that were moved aside while it was out of service cannot be read", volume.ErrDamaged)
	}
	return err
}
