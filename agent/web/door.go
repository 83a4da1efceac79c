package web

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"sync"
	"time"
)

const (
	TokenLife   = 10 * time.Minute
	SessionLife = 12 * time.Hour

	maxTokens   = 16 // that have not been used; the oldest goes
	maxSessions = 64 // the oldest goes
	maxTurns    = 4  // requests of one session in flight; further ones wait
)

// authenticator checks tokens and sessions, of which it keeps only hashes. It does not limit attempts: 130
// bits cannot be guessed, and a lockout could hit a valid user at the same address.
type authenticator struct {
	mu       sync.Mutex // guards below
	tokens   []pass
	sessions []pass
}

type pass struct {
	sum   [sha256.Size]byte
	until time.Time
	turns chan struct{} // holds a value for each request in flight
}

// token makes one that is good once.
func (d *authenticator) token(now time.Time) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	text := rand.Text() // 130 bits
	d.tokens = add(d.tokens, text, now.Add(TokenLife), now, maxTokens)
	return text
}

// enter changes a token for a session.
func (d *authenticator) enter(token string, now time.Time) (session string, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	at := find(d.tokens, token, now)
	if at < 0 {
		return "", false
	}
	d.tokens = append(d.tokens[:at], d.tokens[at+1:]...)
	session = rand.Text()
	d.sessions = add(d.sessions, session, now.Add(SessionLife), now, maxSessions)
	return session, true
}

// open reports whether a session lasts, and gives its turns.
func (d *authenticator) open(session string, now time.Time) (turns chan struct{}, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	at := find(d.sessions, session, now)
	if at < 0 {
		return nil, false
	}
	return d.sessions[at].turns, true
}

// leave ends a session.
func (d *authenticator) leave(session string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if at := find(d.sessions, session, time.Time{}); at >= 0 {
		d.sessions = append(d.sessions[:at], d.sessions[at+1:]...)
	}
}

// add adds a pass, without those that are over, and without the oldest when there are too many.
func add(passes []pass, text string, until, now time.Time, most int) []pass {
	var out []pass
	for _, p := range passes {
		if now.Before(p.until) {
			out = append(out, p)
		}
	}
	if len(out) >= most {
		out = out[1:]
	}
	return append(out, pass{sha256.Sum256([]byte(text)), until, make(chan struct{}, maxTurns)})
}

// find is where a text's pass is, -1 when it has none that lasts. It takes as long whatever the text is.
func find(passes []pass, text string, now time.Time) int {
	sum := sha256.Sum256([]byte(text))
	at := -1
	for i := range passes {
		if subtle.ConstantTimeCompare(sum[:], passes[i].sum[:]) == 1 && now.Before(passes[i].until) {
			at = i
		}
	}
	return at
}
