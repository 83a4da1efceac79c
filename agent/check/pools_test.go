package check

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/replica"
)

const testPoolDir = "pool-hdd-0123abcd-1-89abcdef"

func subjectWithPool(t *testing.T) (s Subject, path string) {
	s, path = subject(), t.TempDir()
	s.Member = &replica.Membership{ID: 1, Pools: []replica.PoolPlace{{Name: "hdd", Path: path, Dir: testPoolDir}}}
	return s, path
}

// Goal: a pool's file system, dataset and disk are examined. Nothing is written into the mount point of a
// missing disk, and a pool that the agent has given up is left alone.
func TestPools(t *testing.T) {
	s, path := subjectWithPool(t)
	h := fakeHost(t, map[string]string{"proc/self/mounts": "/dev/sda / ext4 rw 0 0\ntank/bulk " + path + " zfs rw 0 0\n"})
	h.Run = func(context.Context, string, ...string) ([]byte, error) { return []byte("sync\tdisabled\n"), nil }
	examine := func() []Finding { return inPool("hdd", checkPool(t.Context(), s, h, s.Member.Pools[0])...) }
	expect(t, examine(), "error|pool hdd: its disk is probably not mounted|trinas pool rebuild hdd")
	if err := os.Mkdir(filepath.Join(path, testPoolDir), 0o700); err != nil {
		t.Fatal(err)
	}
	got := examine()
	var checks []string
	for _, f := range got {
		checks = append(checks, f.Check)
	}
	if !slices.Equal(checks, []string{"file system", "file system", "zfs", "disk"}) {
		t.Fatalf("the findings are %+v", got)
	}
	expect(t, []Finding{got[0], got[2]}, "ok|can punch holes", "error|pool hdd: dataset tank/bulk has sync=disabled|zfs set sync=standard")

	h = fakeHost(t, map[string]string{"proc/self/mounts": "/dev/sda / ext4 rw 0 0\n"})
	expect(t, examine()[2:3], "warning|shares the file system / with the data directory|--pool")
	s.Nodes = []replica.NodeStatus{{ID: 1, Pools: &[]replica.PoolStatus{{Name: "hdd", Unavailable: "it hangs"}}}}
	expect(t, run(t.Context(), s, h, poolProbes(s)), "error|pool hdd: it is unavailable: it hangs|trinas pool rebuild hdd")
}

// Goal: a pool that hangs is named when the time is up.
func TestPools_Hang(t *testing.T) {
	s, path := subjectWithPool(t)
	if err := os.Mkdir(filepath.Join(path, testPoolDir), 0o700); err != nil {
		t.Fatal(err)
	}
	h := fakeHost(t, map[string]string{"proc/self/mounts": "tank/bulk " + path + " zfs rw 0 0\n"})
	ctx, timeIsUp := context.WithCancel(t.Context())
	h.Run = func(context.Context, string, ...string) ([]byte, error) {
		timeIsUp()
		select {}
	}
	expect(t, poolProbes(s)[0].look(ctx, s, h), "error|pool hdd: "+path+" did not answer|dmesg")
}

// Goal: a hard disk's latency is fine for a pool, and each pool is verified at its own rate.
func TestPools_Limits(t *testing.T) {
	expect(t, []Finding{judgePoolSync("/d", []time.Duration{30 * time.Millisecond})}, "ok|30ms")
	expect(t, []Finding{judgePoolSync("/d", []time.Duration{300 * time.Millisecond})}, "warning|300ms|even for a hard disk")
	s := subject()
	s.DataBytes, s.PoolBytes = 41<<40, map[string]uint64{"hdd": 40 << 40}
	expect(t, judgeVerifyRates(s), "ok|verify.rate is 32 MiB/s", "ok|pool hdd: verify.rate is 139 MiB/s")
	s.Config.Verify.Rate = 32 * config.MiB
	expect(t, judgeVerifyRates(s), "ok|verify.rate", "warning|pool hdd: verify.rate|auto")
}
