package expiry

import (
	"testing"
	"time"
)

// Goal: the margin and the memory at the size of a real pool, which the simulation cannot have.
func TestGauge(t *testing.T) {
	const gib, pool = 1 << 30, 40 << 40
	g, now := gauge{memory: capacityMemory}, time.Hour
	for _, c := range []struct {
		what           string
		seconds        int
		used, capacity int64
		want           int64
	}{
		{"a node has just started", 19, pool, pool, 0},
		{"the margin is free", 60, pool - 4*gib, pool, 0},
		{"a guest uses a part of it", 1, pool - 3*gib, pool, gib},
		{"the file system is late to report the freed space", 15, pool - 5*gib, pool - 2*gib, 0},
		{"it has reported it", 30, pool - 5*gib, pool, 0},
		{"another program takes the rest", 19, pool - 5*gib, pool - 5*gib, 0},
		{"it stays, and grows", 2, pool - 5*gib, pool - 5*gib - gib/8, 4*gib + gib/8},
	} {
		for range c.seconds {
			now += time.Second
			g.add(sample{now, c.used, c.capacity, 0})
		}
		if got := g.shortage(c.used).wantedBytes; got != c.want {
			t.Errorf("%s: %d MiB are wanted, want %d", c.what, got>>20, c.want>>20)
		}
	}
}
