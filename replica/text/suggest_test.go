package text

import (
	"strings"
	"testing"
)

func TestClosest(t *testing.T) {
	names := []string{"status", "stats", "volume", "vms", "df", "n1", "n2", "n3", "pve1", "pve2", "pve3", "pve4", "deactivate"}
	for word, want := range map[string]string{
		"stauts": "stats or status", "statsu": "stats or status", "statuss": "status", "volumes": "volume", "vloum": "volume",
		"VMS": "vms", "vsm": "vms", "fd": "df", "n9": "n1, n2 or n3", "deact": "deactivate",
		"pve5": "", "d": "", "": "", "nothing": "", strings.Repeat("v", 1000): "",
	} {
		if got := List(Closest(word, names), "or"); got != want {
			t.Errorf("%q: %q, want %q", word, got, want)
		}
	}
}
