package verify

import (
	"encoding/binary"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"trinas/replica/group"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// State is the state of a verification.
type State string

const (
	Never   State = "never"
	Running State = "running"
	Paused  State = "paused" // waiting for a replica
	Done    State = "done"
	Stopped State = "stopped" // by the admin
)

// Status describes a volume's running or last verification. Times are UTC.
type Status struct {
	State       State      `json:"state"`
	Waiting     string     `json:"waiting,omitempty"` // the reason, if State is Paused
	Began       *time.Time `json:"began,omitempty"`
	Ended       *time.Time `json:"ended,omitempty"`
	Next        *time.Time `json:"next,omitempty"` // by schedule
	Repair      bool       `json:"repair"`
	DoneBytes   uint64     `json:"done_bytes"`
	TotalBytes  uint64     `json:"total_bytes"`
	SecondsLeft float64    `json:"seconds_left,omitempty"`
	Findings    []Finding  `json:"findings"`
	More        int        `json:"more_findings,omitempty"` // findings beyond maxFindings, which are only counted
	// Unverified names the nodes whose replicas were unavailable for some of the verification, or all of it.
	Unverified []string `json:"unverified,omitempty"`
	// UncomparedBytes is the data that a verification which has ended did not compare among all replicas,
	// because it was stopped or left one out. It includes the data between two absences.
	UncomparedBytes uint64 `json:"uncompared_bytes,omitempty"`
	// Verified is when the last verification began that has covered all data of all replicas.
	Verified *time.Time `json:"verified,omitempty"`
	// Overdue says that there has been no such verification for two intervals.
	Overdue bool `json:"overdue,omitempty"`
}

// Damaged counts the findings that are not repaired.
func (v *Status) Damaged() (n int) {
	for _, f := range v.Findings {
		if !f.Repaired {
			n++
		}
	}
	return n + v.More
}

// Values of Finding.What, besides volume.PartMissing and volume.PartUnreadable.
const (
	FoundDiffers    = "differs"            // the bytes differ from the correct ones
	FoundChecksums  = "checksums damaged"  // the bytes are right
	FoundTable      = "table differs"      // names, owners, sizes or block positions
	FoundNoMajority = "no majority agrees" // the correct content is unknown
	FoundFile       = "damaged file"       // a file that a node needs at its next start
)

// Finding is one range of a file that is not the same on all replicas. If What is FoundFile, it
// is a file in a node's data directory instead: Path is its full path, and Detail is the cause.
type Finding struct {
	Path     text.Name     `json:"path"` // from the volume's root; "" for the table
	File     volume.FileID `json:"file"`
	Offset   uint64        `json:"offset"`
	Bytes    uint64        `json:"bytes"`
	Nodes    []string      `json:"nodes"` // where it is damaged
	What     string        `json:"what"`
	Detail   string        `json:"detail,omitempty"`
	Index    uint64        `json:"index"` // the log index of the comparison
	Time     time.Time     `json:"time"`
	Repaired bool          `json:"repaired"`
	// BadBlocks says that the only damage left in the range is blocks that are bad on every replica.
	// The volume's status lists those until they are overwritten.
	BadBlocks bool `json:"bad_blocks,omitempty"`
	// Earlier says that the finding is from an earlier comparison, which has not been repeated yet.
	Earlier bool `json:"earlier,omitempty"`
}

// maxFindings bounds the findings that one verification keeps. The journal has all of them.
const maxFindings = 128

// replicaState is the verification state of one replica.
type replicaState struct {
	mu      sync.Mutex
	pass    *progress   // the newest known record, or nil; immutable
	learned *group.View // the leadership during which pass was fetched
	running *pass
	waiting string // why the running verification is paused

	began     time.Time // when it started on this node, to estimate the time left
	beganDone uint64
}

// current returns the pass that is running on this node, or nil.
func (s *replicaState) current() *pass {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running
}

func (s *replicaState) newest() *progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pass
}

// Status describes the newest verification that a leader knows of. created is the volume's creation time.
func (vf *Verifier) Status(g *Replica, created int64) *Status {
	s, view := &g.state, g.View()
	s.mu.Lock()
	defer s.mu.Unlock()
	out, p := &Status{State: Never, Findings: []Finding{}}, s.pass
	if s.learned != view { // another replica may know better
		p = decodeProgress(g.Volume.Note())
	} else if vf.Interval > 0 {
		out.Next = timeOf(dueAt(g.ID, vf.Interval, created, p))
		out.Overdue = time.Since(time.Unix(0, p.unverifiedSince(created))) > 2*vf.Interval
	}
	if p == nil {
		return out
	}
	out.State, out.Waiting, out.Repair, out.DoneBytes, out.TotalBytes, out.More = p.State, s.waiting, p.Repair, p.Done, p.Total, p.unlisted()
	out.Began, out.Findings = timeOf(p.ID), append(out.Findings, p.Findings...)
	if at := p.verifiedAt(); at != 0 {
		out.Verified = timeOf(at)
	}
	if p.Gap != nil {
		out.Unverified = vf.names(p.Gap.Nodes)
	}
	if p.State != Running {
		out.Ended, out.Waiting, out.UncomparedBytes = timeOf(p.Ended), "", p.uncompared()
		return out
	}
	out.Next = nil
	if s.waiting != "" {
		out.State = Paused
	}
	if s.running != nil && p.Done > s.beganDone && p.Total > p.Done {
		out.SecondsLeft = time.Since(s.began).Seconds() / float64(p.Done-s.beganDone) * float64(p.Total-p.Done)
	}
	return out
}

func timeOf(ns int64) *time.Time {
	t := time.Unix(0, ns).UTC()
	return &t
}

// dueAt returns when the next scheduled verification is due, in nanoseconds since 1970, or 0 for
// never. The first one is due at a point of the first interval that depends on the volume's ID, so
// that volumes do not all start together.
func dueAt(id uint64, interval time.Duration, created int64, last *progress) int64 {
	every := int64(interval)
	switch {
	case every <= 0:
		return 0
	case last != nil:
		return last.ID + every
	}
	h := fnv.New32a()
	_, _ = h.Write(binary.LittleEndian.AppendUint64(nil, id)) // never fails
	return created + every/1000*int64(h.Sum32()%1000)
}

// DamagedOn counts the unrepaired ranges on a node. Damaged files and bad blocks are reported
// separately.
func DamagedOn(v *Status, node string) (n int) {
	for _, f := range v.Findings {
		if !f.Repaired && !f.BadBlocks && f.What != FoundFile && slices.Contains(f.Nodes, node) {
			n++
		}
	}
	return n
}

// LacksGoodCopy reports whether a node has unrepaired damage in a range that another node has intact.
func LacksGoodCopy(v *Status, node string) bool {
	return slices.ContainsFunc(v.Findings, func(f Finding) bool {
		return !f.Repaired && f.What != FoundNoMajority && f.What != FoundFile && slices.Contains(f.Nodes, node)
	})
}
