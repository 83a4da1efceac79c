package clustercmd

import (
	"strings"
	"testing"
)

// Goal: another node's address is taken by number, with the usual port where it has none; what is none is named.
func TestPeerAddress(t *testing.T) {
	for text, want := range map[string]string{"192.0.2.12": "192.0.2.12:7370", "192.0.2.12:99": "192.0.2.12:99", "2001:db8::1": "[2001:db8::1]:7370", "[2001:db8::1]:99": "[2001:db8::1]:99"} {
		if got, err := peerAddress(text); err != nil || got != want {
			t.Errorf("%s: %q, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "n2", "n2:7370", "192.0.2.12:0", "0.0.0.0", "192.0.2.12:"} {
		if got, err := peerAddress(text); err == nil || !strings.Contains(err.Error(), "give the other node's IP address") {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}
