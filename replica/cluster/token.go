package cluster

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/transport"
	"trinas/replica/volume"
)

// TokenLife is how long a token can admit a node.
const TokenLife = time.Hour

const (
	TokenPrefix = "trinas1"
	// tokenMemory is how long the cluster can still tell why a token is not good any more.
	tokenMemory = 24 * time.Hour
)

// Token admits one node until it expires. Only its hash is kept. That stays for a while longer, so that a
// later attempt gets the reason for its refusal.
type Token struct {
	Hash    string `json:"hash"`               // hex SHA-256
	Expires int64  `json:"expires"`            // nanoseconds since 1970
	For     string `json:"for,omitempty"`      // the only node that it admits; "": any
	Node    uint64 `json:"admitted,omitempty"` // whom it has admitted; 0: nobody yet

	Replaces uint64 `json:"replaces,omitempty"` // the node that the joining one replaces; 0: none
}

// Good reports whether t can admit a node: it is in time, and nobody, or nobody who has arrived,
// was admitted by it.
func (s *State) Good(t *Token, now int64) bool {
	if t.Expires < now {
		return false
	}
	m := s.Node(t.Node)
	return t.Node == 0 || m != nil && m.Pending != 0
}

// addToken keeps a new token. One for a node replaces the former one for it.
func (s *State) addToken(t Token, now int64) volume.Errno {
	s.dropTokens(now)
	if t.For != "" {
		s.Tokens = slices.DeleteFunc(s.Tokens, func(old Token) bool { return old.Node == 0 && strings.EqualFold(old.For, t.For) })
	}
	unused := 0
	for i := range s.Tokens {
		if s.Good(&s.Tokens[i], now) {
			unused++
		}
	}
	if unused >= MaxTokens {
		return volume.ENOSPC
	}
	s.Tokens = append(s.Tokens, t)
	return volume.OK
}

// dropTokens forgets those that have been of no use for long, and of the others that are of no use
// all but the newest MaxTokens.
func (s *State) dropTokens(now int64) {
	s.Tokens = slices.DeleteFunc(s.Tokens, func(t Token) bool { return t.Expires+int64(tokenMemory) < now })
	bad := 0
	for i := len(s.Tokens) - 1; i >= 0; i-- {
		if s.Good(&s.Tokens[i], now) {
			continue
		}
		if bad++; bad > MaxTokens {
			s.Tokens = slices.Delete(s.Tokens, i, i+1)
		}
	}
}

func (s *State) Token(hash string) *Token {
	i := slices.IndexFunc(s.Tokens, func(t Token) bool { return t.Hash == hash })
	if i < 0 {
		return nil
	}
	return &s.Tokens[i]
}

// Refusal says why a token did not admit the node name.
func (s *State) Refusal(hash, name string, now time.Time) error {
	const next = "create a new one with trinas token on a member"
	t := s.Token(hash)
	switch {
	case t == nil:
		return errors.New("the token is wrong, older than a day, or from before the cluster's keys were renewed: copy it whole, or " + next)
	case t.For != "" && !strings.EqualFold(t.For, name):
		return fmt.Errorf("the token is for node %q, and this node is %q: %s", t.For, name, next)
	case t.Node != 0:
		who := "a node that was removed since"
		if m := s.Node(t.Node); m != nil {
			who = fmt.Sprintf("node %q", m.Name)
		}
		return fmt.Errorf("the token was used already, by %s: %s", who, next)
	case t.Expires < now.UnixNano():
		return fmt.Errorf("the token expired %s ago (it is valid for %s): %s",
			now.Sub(time.Unix(0, t.Expires)).Round(time.Second), TokenLife, next)
	}
	return errors.New("the token was refused: " + next)
}

// NewToken makes a token: the prefix, a secret, and the fingerprint of the cluster's authority,
// by which the joining node knows that it talks to the right cluster.
func NewToken(ca []byte, now time.Time) (text string, tok Token) {
	var secret [16]byte
	rand.Read(secret[:])
	s := hex.EncodeToString(secret[:])
	return strings.Join([]string{TokenPrefix, s, transport.Fingerprint(ca)}, "."), Token{
		Hash: HashSecret(s), Expires: now.Add(TokenLife).UnixNano()}
}

func HashSecret(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:])
}
