// Package copies keeps the writes that a node expects in an append, so that the primary can send a
// reference instead of their data. replica/group/DESIGN.md describes the mechanism.
//
// It must never identify data by its content, and never hold more than its limit. Floor 0.
package copies

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"hash/crc32"
	"sync"
	"time"
)

// Token names one copy: 8 random bytes for the run of the node that has forwarded the write, and a
// counter. A write that is sent again gets a new one.
type Token [TokenBytes]byte

const (
	TokenBytes = 16
	// KeepTime is how long a copy waits for its reference, once nothing else would drop it.
	KeepTime = 10 * time.Second

	// stampBytes is the start of an entry, which the primary may change (volume.StampTime).
	stampBytes     = 16
	referenceBytes = TokenBytes + 4 + stampBytes
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli) // read-only

// Store holds the copies of one node. It is safe for concurrent use.
type Store struct {
	limitBytes int

	mu     sync.Mutex
	last   Token
	copies map[Token]kept
	bytes  int
}

type kept struct {
	entry  []byte
	expiry *time.Timer // nil until Expire
	lent   bool        // others read entry, so it must not change
}

// NewStore returns a store that holds up to limitBytes.
func NewStore(limitBytes int) *Store {
	s := &Store{limitBytes: limitBytes, copies: map[Token]kept{}}
	rand.Read(s.last[:8])
	return s
}

// NewToken returns a token that no node has used.
func (s *Store) NewToken() Token {
	s.mu.Lock()
	defer s.mu.Unlock()
	binary.LittleEndian.PutUint64(s.last[8:], binary.LittleEndian.Uint64(s.last[8:])+1)
	return s.last
}

// Keep stores a copy of an encoded write, and reports whether there was space for it. The caller must
// then call Drop or Expire.
func (s *Store) Keep(t Token, entry []byte) bool {
	if len(entry) < stampBytes {
		return false
	}
	entry = bytes.Clone(entry)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.copies[t]; known || s.bytes+len(entry) > s.limitBytes {
		return false
	}
	s.copies[t] = kept{entry: entry}
	s.bytes += len(entry)
	return true
}

// Expire drops a copy after KeepTime, unless its reference has arrived by then.
func (s *Store) Expire(t Token) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k, known := s.copies[t]; known && k.expiry == nil {
		k.expiry = time.AfterFunc(KeepTime, func() { s.Drop(t) })
		s.copies[t] = k
	}
}

// Drop removes a copy, if it is still there.
func (s *Store) Drop(t Token) { s.take(t) }

func (s *Store) take(t Token) kept {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.copies[t]
	if k.expiry != nil {
		k.expiry.Stop()
	}
	delete(s.copies, t)
	s.bytes -= len(k.entry)
	return k
}

// Reference encodes a reference to the copy t of an entry, which has at least 16 bytes. The checksum
// only confirms that the primary has changed nothing but the entry's start.
//
//	0       16                      20                           36
//	| token | CRC-32C of the entry  | the entry's first 16 bytes |
func Reference(t Token, entry []byte) []byte {
	b := append(make([]byte, 0, referenceBytes), t[:]...)
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(entry, castagnoli))
	return append(b, entry[:stampBytes]...)
}

// Lend returns the entries that some concatenated references will probably resolve to, and keeps their copies. It leaves
// out those that it does not have. The entries never change.
func (s *Store) Lend(references []byte) (entries [][]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; len(references) >= referenceBytes; references = references[referenceBytes:] {
		t := Token(references)
		if k, known := s.copies[t]; known && !k.lent {
			copy(k.entry, references[TokenBytes+4:referenceBytes])
			k.lent = true
			s.copies[t], entries = k, append(entries, k.entry)
		}
	}
	return entries
}

// Resolve removes the copy that a reference names, and returns the primary's entry. It returns nil if
// there is no such copy, or if that differs.
func (s *Store) Resolve(reference []byte) []byte {
	if len(reference) != referenceBytes {
		return nil
	}
	k := s.take(Token(reference))
	if !k.lent {
		copy(k.entry, reference[TokenBytes+4:])
	}
	if crc32.Checksum(k.entry, castagnoli) != binary.LittleEndian.Uint32(reference[TokenBytes:]) {
		return nil
	}
	return k.entry
}
