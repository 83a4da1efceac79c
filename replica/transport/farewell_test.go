package transport

import (
	"fmt"
	"testing"
)

// doorkeeper is a recorder that implements RemovalHandler. Its farewell is "bye", except that it
// has none for node 3.
type doorkeeper struct{ *recorder }

func (d doorkeeper) Farewell(node NodeID) []byte {
	if node == 3 {
		return nil
	}
	return fmt.Appendf(nil, "bye %d", node)
}

func (d doorkeeper) Dismissed(by NodeID, farewell []byte) {
	d.note(func() { d.events = append(d.events, fmt.Sprintf("dismissed by %d: %s", by, farewell)) })
}

// Goal: a former member receives the farewell message before its dial counts for Tried. A node that
// may soon be a member receives none, and keeps dialling. Method: real connections.
func TestFarewell(t *testing.T) {
	ca := newAuthority(t, 1)
	keep := func(o *Options) { o.Handler = doorkeeper{o.Handler.(*recorder)} }
	member, former, coming := startNode(t, ca.identity(1), keep), startNode(t, ca.identity(2), keep), startNode(t, ca.identity(3), keep)
	member.SetPeers(nil)
	if former.SetPeers(map[NodeID]string{1: member.addr()}); former.Connected(1) {
		t.Error("it is connected")
	}
	former.seen.await(t, "a farewell", func() bool {
		if former.Tried(1) && len(former.seen.events) == 0 {
			t.Error("it was tried before")
		}
		return len(former.seen.events) > 0 && former.seen.events[0] == "dismissed by 1: bye 2"
	})
	coming.SetPeers(map[NodeID]string{1: member.addr()})
	coming.seen.awaitLog(t, "does not count node 3 as a member")
	member.SetPeers(map[NodeID]string{3: coming.addr()})
	coming.seen.awaitEvents(t, "up 1")
	if !coming.Tried(1) {
		t.Error("it is connected, and not tried")
	}
}
