package rpc

import (
	"net"
	"testing"
)

// Goal: clients start with different XIDs. Otherwise a client that reuses an earlier client's port
// would get that client's cached replies.
func TestClient_FirstXID(t *testing.T) {
	first := map[uint32]bool{}
	for range 3 {
		near, far := net.Pipe()
		c := NewClient(near)
		first[c.xid] = true
		c.Close()
		far.Close()
	}
	if len(first) == 1 {
		t.Errorf("all begin with %v", first)
	}
}
