package expiry

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"trinas/replica/internal/call"
	"trinas/replica/internal/local"
	"trinas/replica/internal/remote"
)

// This file tells a primary whether a write that lacks space should wait. It asks the owner of the limit:
//
//	| call.MayFree 1 | volume 8 |  ->  | 1 if the pool of that replica expects space, otherwise 0 |

const (
	askEvery    = 500 * time.Millisecond
	answerLasts = askEvery + otherWait
)

// answer is what a full member has last said.
type answer struct {
	at      time.Duration
	mayFree bool
	isOlder bool // it does not know the call
	asking  bool
}

// MayFreeQuota reports whether a deletion may make space for a write at a volume's quota.
func (x *Expirer) MayFreeQuota(g *local.Replica) bool {
	return x.volumes.of(g).quota.mayFree(x.Clock())
}

// MayFreePool is the same for a member's full pool. It does not block, and is true until that member has answered.
func (x *Expirer) MayFreePool(g *local.Replica, node uint64) bool {
	now, v := x.Clock(), x.volumes.of(g)
	if node == x.Self {
		return x.pools.of(g.Pool).mayFree(now)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	a := v.answers.of(node)
	if !a.asking && !within(a.at, now, askEvery) {
		a.asking = true
		go func() { // not x.Go: a request may arrive while the node waits for its goroutines
			got := x.ask(g, node)
			v.mu.Lock()
			defer v.mu.Unlock()
			*a = got
		}()
	}
	if a.isOlder {
		return g.Headroom().PresentBytes < leastSpareBytes && v.olderNodes.mayFree(now)
	}
	return a.mayFree || !within(a.at, now, answerLasts)
}

func (x *Expirer) ask(g *local.Replica, node uint64) answer {
	ctx, cancel := context.WithTimeout(x.Context(), otherWait)
	defer cancel()
	reply, err := x.Net.Call(ctx, node, binary.LittleEndian.AppendUint64([]byte{call.MayFree}, g.ID))
	isOlder := errors.Is(err, remote.ErrUnknownCall)
	// A lost answer must not pause a guest. A member that stays silent soon no longer counts as full.
	return answer{at: max(x.Clock(), 1), mayFree: err != nil || bytes.Equal(reply, []byte{1}), isOlder: isOlder}
}

// AnswerMayFree handles call.MayFree.
func (x *Expirer) AnswerMayFree(req, reply []byte) ([]byte, error) {
	if len(req) != 9 {
		return nil, errors.New("call has the wrong length")
	}
	if g := x.Replicas.Get(binary.LittleEndian.Uint64(req[1:])); g != nil && x.MayFreePool(g, x.Self) {
		return append(reply, 1), nil
	}
	return append(reply, 0), nil
}
