package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Goal: fallbacks keep their order. Of corosync's addresses those count that the host has and the agent listens at, but for the preferred one.
func TestFallbackAddresses(t *testing.T) {
	const own = "192.0.2.1:7370"
	for _, tt := range []struct {
		listen, own string
		fallback    []string
		want        string
	}{
		{"0.0.0.0:7370", own, []string{FallbackCorosync}, "127.0.0.1:7370"},
		{"0.0.0.0:99", own, []string{"198.51.100.1:7", FallbackCorosync, "198.51.100.1:7"}, "198.51.100.1:7 127.0.0.1:99"},
		{"0.0.0.0:7370", "127.0.0.1:7370", []string{FallbackCorosync}, ""},
		{own, own, []string{FallbackCorosync}, ""},
		{"0.0.0.0:7370", own, nil, ""},
	} {
		c := Config{Peer: Peer{Listen: tt.listen, Fallback: &tt.fallback}}
		if got := strings.Join(c.FallbackAddresses(tt.own, []string{"203.0.113.9", "127.0.0.1"}), " "); got != tt.want || c.fallback() != nil {
			t.Errorf("%+v: got %q, %v", tt, got, c.fallback())
		}
	}
}

// Goal: a fallback that cannot work is refused with the cause.
func TestFallback_Refused(t *testing.T) {
	for want, peer := range map[string]Peer{
		"further address and port": {Listen: "0.0.0.0:7370", Fallback: &[]string{"198.51.100.1"}},
		"would not listen":         {Listen: "192.0.2.1:7370", Fallback: &[]string{"198.51.100.1:7370"}},
		"at most 3":                {Listen: "0.0.0.0:7370", Fallback: new(slices.Repeat([]string{FallbackCorosync}, 4))},
	} {
		c := Config{Peer: peer}
		if err := c.fallback(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", peer, err, want)
		}
	}
}

// Goal: the file can keep the default, replace it, and turn the fallback off.
func TestFallback_FromFile(t *testing.T) {
	for line, want := range map[string][]string{
		"":                                 {FallbackCorosync},
		"fallback = []":                    nil,
		`fallback = ["198.51.100.1:7370"]`: {"198.51.100.1:7370"},
	} {
		path := filepath.Join(t.TempDir(), "trinas.toml")
		if err := os.WriteFile(path, []byte("[peer]\n"+line+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if c, err := Load(path, false); err != nil || !slices.Equal(c.Peer.fallbacks(), want) {
			t.Errorf("%q gives %q, %v; want %q", line, c.Peer.fallbacks(), err, want)
		}
	}
}
