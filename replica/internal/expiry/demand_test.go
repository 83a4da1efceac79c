package expiry

import (
	"testing"
	"time"

	"trinas/replica/group"
)

// Goal: a volume of 40 TiB asks only for the space that its guests need soon. Method: it grows for ten minutes,
// and ends with the given spare bytes.
func TestDemand_Shortage(t *testing.T) {
	const mib, gib, tib, seconds = 1 << 20, 1 << 30, 1 << 40, 600
	for _, c := range []struct {
		what          string
		rate, spare   int64
		takenSec      int64 // another program has had a TiB for that long
		waits, absent bool
		wantGiB       int64
	}{
		{what: "idle and full", spare: -gib},
		{what: "growing at 99 %", rate: 100 * mib, spare: 400 * gib},
		{what: "full in 20 seconds", rate: 100 * mib, spare: 2 * gib, wantGiB: 9},
		{what: "only while a member is absent", rate: 100 * mib, spare: 2 * gib, absent: true},
		{what: "a write waits while a member is absent", rate: 100 * mib, spare: -gib, absent: true, waits: true, wantGiB: 1},
		{what: "another program, briefly", spare: -gib, takenSec: 15, waits: true},
		{what: "another program, for long", spare: -gib, takenSec: 25, waits: true, wantGiB: 1},
	} {
		var d demand
		for left := int64(seconds); left >= 0; left-- {
			at, used, spare := time.Duration(seconds+1-left)*time.Second, 40*tib-left*c.rate, c.spare+left*c.rate
			if c.takenSec > 0 && left > c.takenSec {
				spare += tib
			}
			headroom := group.Headroom{PresentBytes: spare, CompleteBytes: spare}
			if c.absent {
				headroom.CompleteBytes = tib
			}
			if c.waits {
				d.waitedAt = at
			}
			d.add(sample{at: at, usedBytes: used, poolBytes: used, headroom: headroom})
		}
		if got := d.shortage().wantedBytes; got/gib != c.wantGiB || (got == 0) != (c.wantGiB == 0) {
			t.Errorf("%s: it lacks %d MiB, want %d GiB", c.what, got/mib, c.wantGiB)
		}
	}
}
