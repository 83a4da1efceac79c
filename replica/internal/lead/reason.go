package lead

import "strings"

// Reason says why a member became the leader. The numbers travel between nodes, so they never change.
type Reason uint8

const (
	Elected  Reason = iota // no member handed over
	Unstated               // a release up to 0.6.0 handed over

	// The reasons of the ranking.
	StalledDisk
	UnreachableVoters
	NoSpace
	SlowLog
	SlowPool
	OneWayLink
	FaultyLinks
	Chosen
	SlowPort
	Guests
	Balance

	// The reasons of a requested handover.
	Requested
	NodeStops
	ReplicaMoves
	DamagedReplica
	LostState
	reasonCount
)

var reasons = [reasonCount]struct {
	name    string
	account string // of a handover; %s is the previous leader
	fault   string // of a member that has it; "" unless it is a fault
}{
	Elected:           {"election", "it won an election", ""},
	Unstated:          {"unknown", "%s handed over, and gave no reason", ""},
	StalledDisk:       {"stalled-disk", "the disk of %s did not answer", "its disk does not answer"},
	UnreachableVoters: {"unreachable-replicas", "%s reached fewer replicas", faultyLinks},
	NoSpace:           {"no-space", "%s was out of space", "it is out of space"},
	SlowLog:           {"slow-log", "the log of %s was slow", "a disk is slow there, or was a moment ago"},
	SlowPool:          {"slow-pool", "the pool of %s was slow", "its pool is slow"},
	OneWayLink:        {"one-way-link", "an older node could not connect to %s", "it has a one-way link"},
	FaultyLinks:       {"faulty-links", "%s had worse network links", faultyLinks},
	Chosen:            {"chosen", "an admin has chosen it", ""},
	SlowPort:          {"slow-port", "%s has a much slower network port", ""},
	Guests:            {"guests", "its guests sent most of the requests", ""},
	Balance:           {"balance", "%s led more busy volumes", ""},
	Requested:         {"requested", "%s was asked to hand over", ""},
	NodeStops:         {"node-stops", "%s was about to stop", ""},
	ReplicaMoves:      {"replica-moves", "the replica on %s was moving or leaving", ""},
	DamagedReplica:    {"damaged-replica", "the replica on %s was damaged", ""},
	LostState:         {"restored-node", "a restored node needed a new election", ""},
}

const faultyLinks = "its network links are faulty, or were a moment ago"

// ReasonOf decodes the reason that another node has sent.
func ReasonOf(number uint64) Reason {
	if number == 0 || number >= uint64(reasonCount) {
		return Unstated
	}
	return Reason(number)
}

// String returns the name that appears in JSON and in the journal.
func (r Reason) String() string { return reasons[r].name }

// Fault describes a member that has this fault. It returns "" if r is no fault.
func (r Reason) Fault() string { return reasons[r].fault }

// Handover is how a leadership began.
type Handover struct {
	Reason Reason
	From   uint64 // the previous leader; 0 after an election
	// EndsChoice means that an admin had chosen the previous leader.
	EndsChoice bool
}

// Explain completes the sentence "This node is the primary because ...". from is the name of h.From.
func (h Handover) Explain(from string) string {
	text := strings.ReplaceAll(reasons[h.Reason].account, "%s", from)
	if h.EndsChoice {
		text += ", which ended the admin's choice of " + from
	}
	return text
}
