package verify

import (
	"testing"

	"trinas/replica/volume"
)

// Goal: an extent passes without an entry in the log only if the digests of one version are equal.
func TestJudgeScans(t *testing.T) {
	type result = volume.ScanResult
	first := result{Version: 1, Digest: 7}
	for name, c := range map[string]struct {
		other result
		want  verdict
	}{
		"equal":                       {first, extentEqual},
		"equal, with a CRC":           {result{Version: 1, Digest: 7, HasCRC: true}, extentEqual},
		"other bytes":                 {result{Version: 1, Digest: 8}, extentInDoubt},
		"a failing block":             {result{Version: 1, Digest: 7, Doubtful: true}, extentInDoubt},
		"another version":             {result{Version: 2, Digest: 8}, extentBusy},
		"changed during the read":     {result{Digest: 8}, extentBusy},
		"another version, with a CRC": {result{Version: 2, Digest: 8, HasCRC: true}, extentInDoubt},
		"another version that fails":  {result{Version: 2, Doubtful: true}, extentInDoubt},
	} {
		if got := judgeScans([]result{first, c.other}); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}

// Goal: a busy extent passes only if every replica has given the same digest of its checksums.
func TestJudgeSums(t *testing.T) {
	digest := func(sum []byte, checksums volume.SumsState) volume.Digest {
		return volume.Digest{Parts: []volume.Part{{State: volume.PartRead, Sum: sum, Checksums: checksums}}}
	}
	loaded, unloaded := digest([]byte{1}, ""), digest(nil, "")
	for name, c := range map[string]struct {
		a, b volume.Digest
		want verdict
	}{
		"equal":                       {loaded, loaded, extentEqual},
		"different":                   {loaded, digest([]byte{2}, ""), extentInDoubt},
		"one is not in memory":        {loaded, unloaded, extentBusy},
		"none is in memory":           {unloaded, unloaded, extentBusy},
		"release 0.6.0":               {unloaded, digest([]byte{2}, volume.SumsRight), extentInDoubt},
		"release 0.6.0, removed file": {loaded, volume.Digest{}, extentInDoubt},
	} {
		if got := (&comparison{by: map[uint64]volume.Digest{1: c.a, 2: c.b}}).judgeSums(); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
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
