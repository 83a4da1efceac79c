package expiry

import (
	"testing"

	"trinas/replica/volume"
)

func TestLacking(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct{ used, spare, want uint64 }{
		{85 * gib, 15 * gib, 0},
		{90 * gib, 10 * gib, 5 * gib},
		{100 * gib, 0, 15 * gib},
		{0, 0, leastSpareBytes}, // a tiny volume still needs space for one write
	} {
		if got := lacking(c.used, c.spare); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

// A restore point is deleted with all its disks, or not at all.
func TestOldestPoints(t *testing.T) {
	for points, want := range map[string]string{"": "", "a": "a", "aaab": "aaa", "abcdefg": "a", "abbbcdefg": "abbb"} {
		var all []volume.SnapshotInfo
		for _, name := range points {
			all = append(all, volume.SnapshotInfo{Name: string(name)})
		}
		got := ""
		for _, s := range oldestPoints(all) {
			got += s.Name
		}
		if got != want {
			t.Errorf("of the snapshots %q it deletes %q, want %q", points, got, want)
		}
	}
}
