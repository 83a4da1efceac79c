package incarnation

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"trinas/replica/internal/call"
	"trinas/replica/internal/remote"
	"trinas/replica/transport"
)

// This file implements the incarnation handshake. A node sends no Raft message to a peer until the
// peer has reported the incarnation that it has on record for the node, and has durably stored the
// current one. This gives two guarantees:
//   - A node that was restored from a backup detects the restore before its votes or
//     acknowledgements reach any peer that knows of the lost incarnation.
//   - Every peer that relies on the current incarnation has recorded it, and so can reveal a later
//     restore.
//
// The handshake is skipped for peers whose version does not support incarnations.
//
//	call.Recall | kind 1 |                    ->  | number 8 | id 8 |
//	call.Incarnation   | kind 1 | number 8 | id 8 |  ->  empty, once the incarnation is durable
//
// The response to call.Recall is the incarnation on record for the caller, or zeros if there is
// none.

// handshake holds back the messages to a peer until the handshake on
// the current connection is complete.
type handshake struct {
	next Sender

	mu sync.RWMutex
	// known has an entry for each connected peer: the function that cancels its handshake, or nil
	// once the handshake is complete.
	known   map[uint64]context.CancelFunc
	held    map[uint64][]transport.Message
	closed  bool
	running sync.WaitGroup
}

// maxHeld bounds the messages held for one peer. Further messages are dropped, as on a broken
// connection.
const maxHeld = 256

// introduceAgain is the delay before a failed handshake is retried.
const introduceAgain = 100 * time.Millisecond

func newHandshake(next Sender) *handshake {
	return &handshake{next: next, known: map[uint64]context.CancelFunc{}, held: map[uint64][]transport.Message{}}
}

// Send sends Raft messages. While the handshake with a peer is in progress, Send holds the messages
// to that peer. It drops those that carry log entries, because there may be many of them.
func (i *handshake) Send(to uint64, ms []transport.Message) (dropped bool) {
	i.mu.RLock()
	pending, connected := i.known[to]
	i.mu.RUnlock()
	switch {
	case !connected:
		return len(ms) > 0
	case pending == nil:
		return i.next(to, ms)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	switch pending, connected = i.known[to]; { // may have changed while unlocked
	case !connected:
		return len(ms) > 0
	case pending == nil:
		return i.next(to, ms)
	}
	for _, m := range ms {
		if len(m.Raft.GetEntries()) > 0 || len(i.held[to]) == maxHeld {
			dropped = true
			continue
		}
		i.held[to] = append(i.held[to], m)
	}
	return dropped
}

// begin starts the handshake with a newly connected peer. It runs introduce with a context that
// ends with the connection, and sends the held messages if introduce returns true.
func (i *handshake) begin(node uint64, introduce func(context.Context) bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.closed {
		return
	}
	i.forget(node)
	ctx, cancel := context.WithCancel(context.Background())
	i.known[node] = cancel
	i.running.Go(func() {
		defer cancel()
		if !introduce(ctx) {
			return
		}
		i.mu.Lock()
		defer i.mu.Unlock()
		if ctx.Err() != nil {
			return // the connection was closed or replaced in the meantime
		}
		i.known[node] = nil
		if ms := i.held[node]; len(ms) > 0 {
			i.next(node, ms)
		}
		delete(i.held, node)
	})
}

// end cancels the handshake with a peer that has disconnected, and drops its held messages.
func (i *handshake) end(node uint64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.forget(node)
	delete(i.held, node)
}

func (i *handshake) forget(node uint64) {
	if cancel := i.known[node]; cancel != nil {
		cancel()
	}
	delete(i.known, node)
}

// stop cancels all handshakes and waits for them to end.
func (i *handshake) stop() {
	i.mu.Lock()
	i.closed = true
	for node := range i.known {
		i.forget(node)
	}
	i.mu.Unlock()
	i.running.Wait()
}

// introduce runs the handshake with a peer: it checks the incarnation that the peer has on record,
// and then sends the current one. It retries until ctx ends, and returns false in that case.
func (t *Tracker) introduce(ctx context.Context, node uint64) bool {
	for {
		err := t.exchangeIncarnations(ctx, node)
		if err == nil || errors.Is(err, remote.ErrUnknownCall) {
			return true
		}
		t.Log.Debug("another node has not recorded this one's incarnation yet; retrying", "peer", t.Cluster.NodeName(node), "err", err)
		select {
		case <-time.After(introduceAgain):
		case <-ctx.Done():
			return false
		}
	}
}

func (t *Tracker) exchangeIncarnations(ctx context.Context, node uint64) error {
	answer, err := t.Net.Call(ctx, node, []byte{call.Recall})
	if err != nil {
		return err
	}
	met, err := decodeIncarnation(answer)
	if err != nil {
		return err
	}
	if !read(&t.store, func(l *incarnationFile) bool { return l.had(met) }) {
		if err := t.onRestoreDetected(node, met); err != nil {
			return err
		}
	}
	_, err = t.Net.Call(ctx, node, read(&t.store, (*incarnationFile).now).append([]byte{call.Incarnation}))
	return err
}

func (l incarnation) append(b []byte) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, l.Number), l.ID)
}

func decodeIncarnation(b []byte) (incarnation, error) {
	if len(b) != 16 {
		return incarnation{}, errors.New("a node's incarnation has the wrong length")
	}
	return incarnation{Number: binary.LittleEndian.Uint64(b), ID: binary.LittleEndian.Uint64(b[8:])}, nil
}

// AnswerIncarnation handles call.Incarnation by durably recording the caller's current incarnation.
func (t *Tracker) AnswerIncarnation(from uint64, req, reply []byte) ([]byte, error) {
	now, err := decodeIncarnation(req[1:])
	if err != nil {
		return nil, err
	}
	return reply, t.store.meet(from, now, t.Peers.IDs())
}
