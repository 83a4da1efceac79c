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

// GuestCopy describes a guest's newest copy in a mirror.
type GuestCopy struct {
	Volume, Guest string
	Pair, Peer    string    // the pair's ID, and the name of the other site
	Role          string    // of this cluster: "source" or "mirror"
	AsOf          time.Time // zero: it has none, or that is unknown
	Every         time.Duration
	Overdue       bool
}

// copies shows the mirrors and offers of the volumes that this node is the primary of.
func (e emitter) copies(guests []GuestCopy) {
	for _, g := range guests {
		labels := []string{"volume", g.Volume, "vmid", g.Guest, "pair", g.Pair, "peer", g.Peer, "role", g.Role}
		e.gauge("trinas_guest_copy_timestamp_seconds", "When a guest's newest copy in a mirror last equalled it, in seconds since 1970; 0 if it has none, or if that is unknown.",
			float64(max(g.AsOf.Unix(), 0)), labels...)
		e.gauge("trinas_guest_copy_interval_seconds", "How often a guest is to be copied.", g.Every.Seconds(), labels...)
		e.is("trinas_guest_copy_overdue", "1 if a guest's copy has missed a whole interval by five minutes, or its first copy keeps failing.", g.Overdue, labels...)
	}
}
