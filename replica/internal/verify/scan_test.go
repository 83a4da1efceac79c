package verify

import (
	"testing"

	"trinas/replica/volume"
)

// Goal: an extent passes without an entry in the log only if the digests of one version are equal, or if
// guests have changed it and no block depends on a CRC.
func TestIsInDoubt(t *testing.T) {
	type result = volume.ScanResult
	first := result{Version: 1, Digest: 7}
	for name, c := range map[string]struct {
		other result
		want  bool
	}{
		"equal":                       {first, false},
		"equal, with a CRC":           {result{Version: 1, Digest: 7, HasCRC: true}, false},
		"other bytes":                 {result{Version: 1, Digest: 8}, true},
		"a failing block":             {result{Version: 1, Digest: 7, Doubtful: true}, true},
		"another version":             {result{Version: 2, Digest: 8}, false},
		"changed during the read":     {result{Digest: 8}, false},
		"another version, with a CRC": {result{Version: 2, Digest: 8, HasCRC: true}, true},
		"another version that fails":  {result{Version: 2, Doubtful: true}, true},
	} {
		if got := isInDoubt([]result{first, c.other}); got != c.want {
			t.Errorf("%s: %t, want %t", name, got, c.want)
		}
	}
}

// Goal: a verification that an older release has begun does not make the volume overdue at the upgrade.
func TestUnverifiedSince(t *testing.T) {
	const created = 1
	for name, c := range map[string]struct {
		record *progress
		want   int64
	}{
		"never verified":          {nil, created},
		"the first one":           {&progress{ID: 9, State: Running, Since: created}, created},
		"complete":                {&progress{ID: 9, State: Done, Verified: 5, Since: 5}, 9},
		"with a gap":              {&progress{ID: 9, State: Done, Verified: 5, Since: 5, Gap: &gap{}}, 5},
		"begun by an old release": {&progress{ID: 9, State: Running}, 9},
	} {
		if got := c.record.unverifiedSince(created); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
