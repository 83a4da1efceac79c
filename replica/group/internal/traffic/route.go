package traffic

// behindTicks is how far a follower may lag and still get copies. Further behind, their references would be dropped
// before they are sent.
const behindTicks = 30

// Route says which followers get copies of large writes before those are proposed (internal/staging).
type Route struct {
	Sound  []uint64 // those that have no known fault, and keep up with the log
	Needed int      // the number of followers whose acknowledgement a commit needs now

	// First may pass the leader's own writes on to the other follower. It is 0 unless there are two, and both are sound.
	First     uint64
	Congested bool // entries wait for the links to both
}

// Route is called after Tick. voters is the number of all voting members.
func (d *Director) Route(followers []Follower, voters int) (r Route) {
	for _, f := range followers {
		if f.Alive && r.Needed < voters/2 { // a witness stands in only for one that is absent
			r.Needed++
		}
		if f.Alive && f.KeepsCopies && !f.Impaired && !f.OnFallback && d.keepsUp(f) {
			r.Sound = append(r.Sound, f.ID)
		}
	}
	if len(followers) != 2 || len(r.Sound) != 2 {
		return r
	}
	first, second := followers[0], followers[1]
	a, b := d.record(first.ID).forwarded.perSecond, d.record(second.ID).forwarded.perSecond
	if !first.Relays || second.Relays && b < a {
		first = second
	}
	// If the followers' guests write much too, all ports are busy already.
	if mostlyOwn := a+b < busyBytesPerSecond || d.own.perSecond > 2*(a+b); mostlyOwn && first.Relays {
		r.First, r.Congested = first.ID, followers[0].Congested && followers[1].Congested
	}
	return r
}

// keepsUp includes a follower that has had a stall, and takes the log at a normal speed again. Without relays, the leader's
// port would stay too busy for it to catch up.
func (d *Director) keepsUp(f Follower) bool {
	lagTicks := behindTicks
	if d.record(f.ID).state == farBehind {
		lagTicks = stalledTicks
	}
	return f.Match >= d.recentCommits[behindTicks-lagTicks]
}
