package verify

import (
	"encoding/binary"
	"errors"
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
}

// maxFindings bounds the findings that one verification keeps. The journal has all of them.
const maxFindings = 128

// progress is the replicated record of a verification, stored as JSON in a volume.VerifyNote. Of
// two records of a volume, the newer has the larger ID, or the same ID and the larger Seq.
type progress struct {
	ID        int64         `json:"id"` // when it began, nanoseconds since 1970
	Seq       uint64        `json:"seq"`
	State     State         `json:"state"` // Running, Done or Stopped
	Repair    bool          `json:"repair"`
	Scheduled bool          `json:"scheduled"`
	Ended     int64         `json:"ended"`                // nanoseconds since 1970
	Files     bool          `json:"files,omitempty"`      // the nodes are still checking their files
	FilesDone []uint64      `json:"files_done,omitempty"` // the nodes that have finished that
	Table     bool          `json:"table"`                // the inodes are still being compared
	File      volume.FileID `json:"file"`                 // where to continue
	Offset    uint64        `json:"offset"`
	Done      uint64        `json:"done"` // bytes
	Total     uint64        `json:"total"`
	HandedOn  bool          `json:"handed_on"` // a damaged leader has already handed over
	Findings  []Finding     `json:"findings"`
	More      int           `json:"more"`
}

func (p *progress) newer(than *progress) bool {
	return than == nil || p.ID > than.ID || p.ID == than.ID && p.Seq > than.Seq
}

// replicaState is the verification state of one replica.
type replicaState struct {
	mu      sync.Mutex
	pass    *progress   // the newest known record, or nil; immutable
	learned *group.View // the leadership during which pass was fetched
	asked   *Request
	stop    bool
	running bool
	waiting string // why the running verification is paused

	began     time.Time // when it started on this node, to estimate the time left
	beganDone uint64
}

// Request starts a verification, or stops the running one.
type Request struct {
	Repair bool `json:"repair"`
	Stop   bool `json:"stop"`
}

// Request records an admin's request on the leader. Verifier.Run acts on it.
func (g *Replica) Request(req Request) error {
	if !g.Leads() {
		return group.ErrNotPrimary
	}
	s := &g.state
	s.mu.Lock()
	defer s.mu.Unlock()
	busy := s.asked != nil || s.pass != nil && s.pass.State == Running
	switch {
	case req.Stop && !busy:
		return errors.New("it is not being verified")
	case req.Stop:
		s.stop, s.asked = true, nil
	case busy:
		return errors.New("it is being verified already: see trinas verify --status, or stop it first (trinas verify --stop)")
	default:
		s.asked = &req
	}
	return nil
}

// VerifyStatus describes the newest verification known to this leader. every is the scheduled interval,
// and created is the creation time of the volume.
func (g *Replica) VerifyStatus(every time.Duration, created int64) *Status {
	s := &g.state
	s.mu.Lock()
	defer s.mu.Unlock()
	out := &Status{State: Never, Findings: []Finding{}}
	if next := dueAt(g.ID, every, created, s.pass); next != 0 && s.learned != nil {
		out.Next = timeOf(next)
	}
	if s.asked != nil {
		out.State = Running
	}
	p := s.pass
	if p == nil {
		return out
	}
	out.State, out.Waiting, out.Repair, out.DoneBytes, out.TotalBytes, out.More = p.State, s.waiting, p.Repair, p.Done, p.Total, p.More
	out.Began, out.Findings = timeOf(p.ID), append(out.Findings, p.Findings...)
	if p.State != Running {
		out.Ended, out.Waiting = timeOf(p.Ended), ""
		return out
	}
	out.Next = nil
	if s.waiting != "" {
		out.State = Paused
	}
	if p.Done > s.beganDone && p.Total > p.Done {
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
