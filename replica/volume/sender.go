package volume

import (
	"slices"
	"sync"
)

// Sender numbers the changes that go through an attachment, on the node that sends them.
type Sender struct {
	Attachment uint64 // its number; 0: there is none, so no change is allowed

	mu   sync.Mutex
	last uint32
	open []uint32 // the numbers of the unanswered changes, in order
}

// Begin makes op, a Write or a Deallocate, the attachment's next change. It also records in op the oldest
// unanswered change, which may be op itself.
func (s *Sender) Begin(op *Op) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	s.open = append(s.open, s.last)
	op.Attached, op.ID = true, attachedID(s.Attachment, s.last, s.open[0])
}

// End records that a change was answered. It must not be called for a change with an unknown outcome.
func (s *Sender) End(op *Op) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := slices.Index(s.open, op.ID.XID); at >= 0 {
		s.open = slices.Delete(s.open, at, at+1)
	}
}
