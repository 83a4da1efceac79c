package copies

import (
	"bytes"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func entry(fill byte) []byte { return bytes.Repeat([]byte{fill}, 100) }

// Goal: a reference yields the primary's entry once, and only from the copy that its token names.
func TestStore_Resolve(t *testing.T) {
	s := NewStore(1000)
	a, b := s.NewToken(), s.NewToken()
	forwarded := entry(1)
	s.Keep(a, forwarded)
	s.Keep(b, entry(2))
	clear(forwarded)
	stamped := entry(1)
	stamped[8] = 9
	if got := s.Resolve(Reference(NewStore(0).NewToken(), stamped)); got != nil {
		t.Error("the token of another run has found a copy")
	}
	if got := s.Resolve(Reference(b, stamped)); got != nil {
		t.Error("a copy of other bytes was accepted")
	}
	if got := s.Resolve(Reference(a, stamped)); !bytes.Equal(got, stamped) {
		t.Errorf("got %v", got)
	}
	if s.Resolve(Reference(a, stamped)) != nil || s.Resolve(nil) != nil || s.bytes != 0 {
		t.Errorf("a copy was used twice, or %d bytes remain", s.bytes)
	}
}

func TestStore_Bounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(200)
		a, b, c := s.NewToken(), s.NewToken(), s.NewToken()
		if !s.Keep(a, entry(1)) || s.Keep(a, entry(2)) || !s.Keep(b, entry(2)) || s.Keep(c, entry(3)) {
			t.Fatal("the store must hold two copies with different tokens")
		}
		s.Expire(a)
		time.Sleep(KeepTime + time.Second)
		if s.Resolve(Reference(a, entry(1))) != nil || !s.Keep(c, entry(3)) || s.Resolve(Reference(b, entry(2))) == nil {
			t.Error("only the first copy must have expired")
		}
	})
}

// Goal: a lent entry has the primary's start, is the one that its reference resolves to, and never changes.
func TestStore_Lend(t *testing.T) {
	s := NewStore(1000)
	a, b, missing := s.NewToken(), s.NewToken(), s.NewToken()
	s.Keep(a, entry(1))
	s.Keep(b, entry(1))
	stamped, restamped := entry(1), entry(1)
	stamped[8], restamped[8] = 9, 10
	lent := s.Lend(slices.Concat(Reference(a, stamped), Reference(missing, stamped), Reference(b, stamped), []byte{1}))
	if len(lent) != 2 || len(s.Lend(Reference(a, restamped))) > 0 {
		t.Fatalf("%d entries are lent, or one twice", len(lent))
	}
	if !bytes.Equal(s.Resolve(Reference(a, stamped)), stamped) || s.Resolve(Reference(b, restamped)) != nil {
		t.Error("a reference resolves to another entry than was lent")
	}
	if !bytes.Equal(lent[0], stamped) || !bytes.Equal(lent[1], stamped) {
		t.Errorf("lent: %v", lent)
	}
}
