package metrics

import "time"

// GuestPoints describes the restore points of a guest that has a schedule.
type GuestPoints struct {
	Volume, Guest string
	Newest        time.Time // zero: it has none
	Count         int
	Every         time.Duration
}

// points shows the guests in the volumes that this node is the primary of.
func (e emitter) points(guests []GuestPoints) {
	for _, g := range guests {
		labels := []string{"volume", g.Volume, "vmid", g.Guest}
		e.gauge("trinas_guest_point_timestamp_seconds", "When a guest's newest restore point was taken, in seconds since 1970; 0 if it has none.",
			float64(max(g.Newest.Unix(), 0)), labels...)
		e.gauge("trinas_guest_point_interval_seconds", "How often a guest is to get a restore point.", g.Every.Seconds(), labels...)
		e.gauge("trinas_guest_points", "The restore points of a guest.", float64(g.Count), labels...)
	}
}
