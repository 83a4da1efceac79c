package remote

import (
	"errors"
	"testing"
)

// Goal: the replies of the released versions are recognized, and nothing else is.
func TestMatches(t *testing.T) {
	released := map[error]string{
		ErrUnknownCall: "unknown call 24: the sender runs a newer version; upgrade this node",
		ErrUnknownPart: "unknown part 5 of a verification: the sender runs a newer version; upgrade this node",
		ErrJoinFormat:  "this node runs trinas 0.2.0, node n1 runs 0.1.0, and they cannot join with each other: upgrade node n1",
		ErrTableGone:   "that table is no longer available: begin again",
		ErrRefused:     "the hand-over is refused: its log is slow",
		ErrResyncing:   "its replica is resyncing",
	}
	for sent, text := range released {
		for target := range released {
			if got := Matches(text, target); got != (sent == target) {
				t.Errorf("%q matches %q: %t", text, target, got)
			}
		}
		if Matches(text, errors.New(text)) {
			t.Errorf("%q matches an error that is not listed", text)
		}
	}
}
