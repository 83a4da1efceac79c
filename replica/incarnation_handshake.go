package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"trinas/replica/transport"
)

// Nothing of Raft's goes to another node before that one has said by which life it knows this node, and has the present one on its
// disk. So who was set back finds out before its vote or its answer counts for anybody who could know; and whoever counted on this life
// will know it after the next loss. Versions that know no lives are not waited for.
//
//	recall | kind 1 |                        ->  | number 8 | id 8 |   the life by which the caller is known; 0: by none
//	life   | kind 1 | number 8 | id 8 |      ->  empty, once that is durable

// incarnationHandshake holds back what goes to nodes that this one has not introduced itself to since they were connected.
type incarnationHandshake struct {
	Network

	mu      sync.RWMutex
	known   map[uint64]context.CancelFunc // by node that is connected: ends its introduction; nil: that is done
	held    map[uint64][]transport.Message
	closed  bool
	running sync.WaitGroup
}

// maxHeld bounds what waits for one node; more is lost, as on a connection that breaks.
const maxHeld = 256

// introduceAgain is the pause after a try that failed.
const introduceAgain = 100 * time.Millisecond

func newIntroductions(net Network) *incarnationHandshake {
	return &incarnationHandshake{Network: net, known: map[uint64]context.CancelFunc{}, held: map[uint64][]transport.Message{}}
}

// Send is Network's, for nodes that know this one's life. What others are to hear waits, but for entries, of which there may be many.
func (i *incarnationHandshake) Send(to uint64, ms []transport.Message) (dropped bool) {
	i.mu.RLock()
	pending, connected := i.known[to]
	i.mu.RUnlock()
	switch {
	case !connected:
		return len(ms) > 0
	case pending == nil:
		return i.Network.Send(to, ms)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	switch pending, connected = i.known[to]; { // meanwhile
	case !connected:
		return len(ms) > 0
	case pending == nil:
		return i.Network.Send(to, ms)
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

// begin runs introduce for a node that was connected, with a context that ends with the connection. What was held back leaves when it
// returns true.
func (i *incarnationHandshake) begin(node uint64, introduce func(context.Context) bool) {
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
			return // another connection meanwhile
		}
		i.known[node] = nil
		if ms := i.held[node]; len(ms) > 0 {
			i.Network.Send(node, ms)
		}
		delete(i.held, node)
	})
}

// end is told that the connection is gone.
func (i *incarnationHandshake) end(node uint64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.forget(node)
	delete(i.held, node)
}

func (i *incarnationHandshake) forget(node uint64) {
	if cancel := i.known[node]; cancel != nil {
		cancel()
	}
	delete(i.known, node)
}

// stop ends all introductions.
func (i *incarnationHandshake) stop() {
	i.mu.Lock()
	i.closed = true
	for node := range i.known {
		i.forget(node)
	}
	i.mu.Unlock()
	i.running.Wait()
}

// introduce tells a node this one's life, after that one has told what it knows. It tries until ctx ends.
func (n *Node) introduce(ctx context.Context, node uint64) bool {
	for {
		err := n.exchangeLives(ctx, node)
		if err == nil || isUnknownCall(err) {
			return true
		}
		n.log.Debug("another node does not take this one's life yet; retrying", "peer", n.nameOf(node), "err", err)
		select {
		case <-time.After(introduceAgain):
		case <-ctx.Done():
			return false
		}
	}
}

func (n *Node) exchangeLives(ctx context.Context, node uint64) error {
	answer, err := n.net.Call(ctx, node, []byte{callRecall})
	if err != nil {
		return err
	}
	met, err := decodeLife(answer)
	if err != nil {
		return err
	}
	if !look(&n.lives, func(l *incarnationFile) bool { return l.had(met) }) {
		if err := n.onRestoreDetected(node, met); err != nil {
			return err
		}
	}
	_, err = n.net.Call(ctx, node, look(&n.lives, (*incarnationFile).now).append([]byte{callLife}))
	return err
}

func (l incarnation) append(b []byte) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, l.Number), l.ID)
}

func decodeLife(b []byte) (incarnation, error) {
	if len(b) != 16 {
		return incarnation{}, errors.New("a node's life has the wrong length")
	}
	return incarnation{Number: binary.LittleEndian.Uint64(b), ID: binary.LittleEndian.Uint64(b[8:])}, nil
}

// answerLife notes the life that another node is in.
func (n *Node) answerLife(from uint64, req, reply []byte) ([]byte, error) {
	now, err := decodeLife(req[1:])
	if err != nil {
		return nil, err
	}
	return reply, n.lives.meet(from, now, n.peers())
}
