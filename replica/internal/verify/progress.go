package verify

import (
	"cmp"
	"slices"
	"time"

	"trinas/replica/volume"
)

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

	// Releases up to 0.5.0 drop the following.
	Range    span  `json:"range,omitzero"`     // the data to verify now
	Gap      *gap  `json:"gap,omitempty"`      // immutable
	Returns  int   `json:"returns,omitempty"`  // how often it has returned to a gap
	Verified int64 `json:"verified,omitempty"` // see verifiedAt
	Since    int64 `json:"since,omitempty"`    // see unverifiedSince

	// Releases up to 0.6.0 drop the following, and Finding.Earlier.
	EarlierMore  int  `json:"earlier_more,omitempty"`  // see unlisted
	ComparesBusy bool `json:"compares_busy,omitempty"` // see restartIfOlder

	// UpTo is an index in the log. Objects that later entries create are left to the next verification, because
	// snapshots can add them faster than they are read. Releases up to 0.7.0 drop it.
	UpTo uint64 `json:"up_to,omitempty"`
}

func (p *progress) newer(than *progress) bool {
	return than == nil || p.ID > than.ID || p.ID == than.ID && p.Seq > than.Seq
}

// newProgress returns the record of a verification that follows last, which may be nil.
func newProgress(g *Replica, last *progress, repair bool) *progress {
	p := &progress{ID: time.Now().UnixNano(), State: Running, Repair: repair, Files: true, Table: true, File: volume.RootID,
		Total: g.Volume.UsedBytes(), Verified: last.verifiedAt(), Since: last.unverifiedSince(g.Volume.Info().Created),
		ComparesBusy: true}
	if last != nil {
		p.ID = max(p.ID, last.ID+1) // the clock may have been set back
		p.inherit(last)
	}
	return p
}

// rewind makes the verification repeat the files, the table, and a range with the given allocated bytes.
func (p *progress) rewind(to span, bytes uint64) {
	p.Range, p.Done, p.Gap, p.FilesDone = to, p.Total-min(p.Total, bytes), nil, nil
	p.State, p.Ended, p.Files, p.Table, p.File, p.Offset = Running, 0, true, true, volume.RootID, 0
	p.reopenFindings()
}

// restartIfOlder repeats a verification that an older release has led. Release 0.6.0 skips the extents that
// are being written, and does not record which.
func (p *progress) restartIfOlder() {
	if !p.ComparesBusy {
		p.ComparesBusy, p.EarlierMore, p.More = true, p.unlisted(), 0
		p.rewind(span{}, p.Total)
	}
}

// uncompared returns the bytes that are not known to have been compared among all replicas.
func (p *progress) uncompared() uint64 {
	bytes := p.Total - min(p.Done, p.Total)
	if p.Gap != nil {
		bytes += p.Gap.Bytes
	}
	return min(bytes, p.Total)
}

// verifiedAt returns when the last complete verification began, or 0. p may be nil.
func (p *progress) verifiedAt() int64 {
	switch {
	case p == nil:
		return 0
	case p.State == Done && p.Gap == nil:
		return p.ID
	}
	return p.Verified
}

// unverifiedSince returns the time from which the next complete verification becomes overdue. An older
// release's record does not say when the last one was, so its own beginning counts. p may be nil.
func (p *progress) unverifiedSince(created int64) int64 {
	if p == nil {
		return created
	}
	return cmp.Or(p.verifiedAt(), p.Since, p.ID)
}

// serves reports whether a verification is running that does all that req asks for. p may be nil.
func (p *progress) serves(req Request) bool {
	return p != nil && p.State == Running && (p.Repair || !req.Repair)
}

func (p *progress) clone() *progress {
	c := *p
	c.Findings = slices.Clone(p.Findings)
	c.FilesDone = slices.Clone(p.FilesDone)
	return &c
}

// place is the position of an extent in the order of a verification.
type place struct {
	File   volume.FileID `json:"file"`
	Offset uint64        `json:"offset"`
}

func (a place) extent() volume.ExtentAt { return volume.ExtentAt{ID: a.File, Offset: a.Offset} }

func (a place) before(b place) bool {
	return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Offset, b.Offset)) < 0
}

// span is the extents in [From, To). The zero span has all.
type span struct {
	From place `json:"from"`
	To   place `json:"to"`
}

func (s span) has(at place) bool { return s == span{} || !at.before(s.From) && at.before(s.To) }
