package transport

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
)

// Goal: keys are renewed before their limit, and nothing is lost, reordered or disconnected. A call that is in
// flight during the renewals gets its answer.
func TestRenewKeys(t *testing.T) {
	const limit, rounds, size = 256 << 10, 100, 20 << 10
	ca := newAuthority(t, 1)
	one, two := startNode(t, ca.identity(1)), startNode(t, ca.identity(2))
	one.keyLimitBytes = limit
	one.SetPeers(map[NodeID]string{2: two.addr()})
	two.SetPeers(map[NodeID]string{1: one.addr()})
	one.seen.awaitEvents(t, "up 2")
	began, release := make(chan struct{}), make(chan struct{})
	two.seen.set(func(r *recorder) {
		r.onCall = func(_ context.Context, _ NodeID, req, reply []byte) ([]byte, error) {
			if len(req) == 1 {
				close(began)
				<-release
			}
			return append(reply, req...), nil
		}
	})
	call := func(data []byte) {
		if answer, err := one.Call(t.Context(), 2, data); err != nil || !bytes.Equal(answer, data) {
			t.Errorf("the answer has %d bytes: %v", len(answer), err)
		}
	}
	var slow, callers sync.WaitGroup
	slow.Go(func() { call([]byte{1}) })
	<-began
	data := randomBytes(size)
	for range 4 {
		callers.Go(func() {
			for range rounds / 4 {
				call(data)
			}
		})
	}
	for i := range rounds {
		m := appMessage(uint64(i+1), data)
		m.Prompt = true
		one.Send(2, []Message{m})
		two.seen.await(t, "the message", func() bool { return len(two.seen.raft) > i && sameMessage(two.seen.raft[i], m) })
	}
	callers.Wait()
	close(release)
	slow.Wait()
	for _, l := range []lane{bulkLane, callLane} {
		if at := one.peer(2).links[l-1].conn.Load().renewAt.Load(); at < one.carriedTo(l)-limit {
			t.Errorf("the %s lane has carried %d bytes, with keys for %d", l, one.carriedTo(l), at)
		}
	}
	one.seen.awaitEvents(t, "up 2")
}

// Goal: a connection to an older release ends at the limit, because that knows no renewal.
func TestRenewKeys_OlderRelease(t *testing.T) {
	c := &conn{wire: &wire{}, version: spareLaneVersion}
	c.renewAt.Store(10)
	if err := c.renewKeysIfDue(); err != nil {
		t.Fatal(err)
	}
	if c.wire.carried.Store(10); !errors.Is(c.renewKeysIfDue(), errKeysSpent) {
		t.Error("the connection continues")
	}
	if err := c.finishRenewal(); !errors.Is(err, errGarbage) {
		t.Errorf("a renewal that was not asked for: %v", err)
	}
}
