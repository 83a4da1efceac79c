package addresses

import (
	"slices"
	"testing"

	"trinas/replica/internal/parttest"
)

func TestGuessMovedAddress(t *testing.T) {
	for _, c := range [][4]string{ // this node's old and new address, a peer's old one, and the guess
		{"192.0.2.1:7370", "198.51.100.1:7370", "192.0.2.9:7380", "198.51.100.9:7380"},
		{"[2001:db8:1::1]:7370", "[2001:db8:2::1]:7370", "[2001:db8:1::9]:7370", "[2001:db8:2::9]:7370"},
		{"192.0.2.1:7370", "198.51.100.5:7370", "192.0.2.9:7370", ""},   // this node's host number has changed too
		{"192.0.2.1:7370", "198.51.100.1:7370", "203.0.113.9:7370", ""}, // the peer was in another network
		{"192.0.2.1:7370", "192.0.2.1:7370", "192.0.2.9:7370", ""},
		{"192.0.2.1:7370", "198.51.100.1:7370", "n2.example:7370", ""},
	} {
		if got := guessMovedAddress(c[0], c[1], c[2]); got != c[3] {
			t.Errorf("%q: got %q", c, got)
		}
	}
}

// The newest hints survive a power loss, and do not replace the address in the cluster state.
func TestBook_KeepsHints(t *testing.T) {
	parttest.Run(t, parttest.Members(2), func(t *testing.T, n *parttest.Node) {
		config := Config{Env: n.Env, Cluster: n.Cluster, Peers: n.Peers, Moved: func() {}}
		book := Open(config)
		for _, addr := range []string{"a:1", "b:1", "c:1", "d:1", "a:1", "e:1"} {
			book.hint(2, addr)
		}
		if err := book.save(); err != nil {
			t.Fatal(err)
		}
		n.Mem.Crash()
		n.Disk = n.Mem.FS()
		addr, more := Open(config).where(n.Peers.Members()[0])
		if want := []string{"a:1", "c:1", "d:1", "e:1"}; addr != "192.0.2.2:7370" || !slices.Equal(more, want) {
			t.Errorf("n2 is at %s or %q, want its own address or %q", addr, more, want)
		}
	})
}
