package sim

import (
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/transport"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// digestsFile has one line for each of the seeds 1 to 20.
const digestsFile = "testdata/digests"

// Goal: a refactoring does not change behaviour. Method: each seed chooses 60 writes, hand-overs,
// restarts and crashes, one after the other. The resulting entries, and the leader that sends each,
// are the same in every run. Their digest must equal the one in digestsFile. After an intended change:
//
//	SEEDS=20 go test ./replica/sim -count 1 -run TestDigest -update
//
// DIGEST=/tmp/a writes the digested text to /tmp/a.1 and so on, for a diff with another commit's.
//
// The digest leaves out what varies between runs: times, entries sent twice to a starting node, and
// failed campaigns. With the faults of TestSim the entries vary too, because Raft draws its timeouts
// from the system's random numbers, and clients work concurrently.
func TestDigest(t *testing.T) {
	raw, err := os.ReadFile(digestsFile)
	if err != nil {
		t.Fatal(err)
	}
	stored := strings.Split(strings.TrimSpace(string(raw)), "\n")
	update := flag.Lookup("update").Value.String() == "true"
	for _, seed := range seeds.List(t, 2, 2) {
		synctest.Test(t, func(t *testing.T) {
			d := decisions{lines: map[string]bool{}}
			d.run(t, seed)
			text := strings.Join(slices.Sorted(maps.Keys(d.lines)), "\n") + "\n"
			got := fmt.Sprintf("seed %d: %x (%d lines)", seed, sha256.Sum256([]byte(text)), len(d.lines))
			switch {
			case seed == 0 || seed > uint64(len(stored)):
				t.Log(got)
			case update:
				stored[seed-1] = got
			case got != stored[seed-1]:
				t.Errorf("the cluster behaves differently:\n got %s\nwant %s", got, stored[seed-1])
			}
			if name := os.Getenv("DIGEST"); name != "" {
				if err := os.WriteFile(fmt.Sprintf("%s.%d", name, seed), []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
	if update {
		if err := os.WriteFile(digestsFile, []byte(strings.Join(stored, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// decisions are the entries that were sent, and by whom.
type decisions struct {
	mu    sync.Mutex
	base  uint64 // the last entry before: how many there were may vary
	lines map[string]bool
}

func (d *decisions) run(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 7))
	c := New(t, seed, 3)
	c.Net.SetDelay(time.Millisecond)
	vol := c.Volume("v")
	f := c.create(vol, "f")
	lead := func(node uint64) {
		if err := c.Node(node%3+1).Transfer(context.Background(), "v", fmt.Sprintf("node%d", node)); err != nil {
			t.Fatal(err)
		}
	}
	write := func(node uint64) {
		if res, err := c.Do(node, vol, writeOp(f, 0, make([]byte, 4096)), 10*time.Second); err != nil || res.Err != volume.OK {
			t.Fatalf("write: %v, errno %d", err, res.Err)
		}
	}
	c.Restart(1)
	lead(1)
	time.Sleep(5 * time.Second)
	c.Net.Listen(listener{message: func(from, _ uint64, m transport.Message) {
		if m.Group == uint64(vol) {
			d.note(from, m.Raft)
		}
	}})
	for range 60 {
		node := 1 + rng.Uint64N(3)
		switch n := rng.IntN(12); {
		case n < 7:
			write(node)
		case n < 9:
			lead(node)
		case n == 9:
			c.Restart(node)
		default:
			c.Kill(node)
			write(node%3 + 1)
			c.Start(node)
		}
		time.Sleep(time.Duration(500+rng.IntN(500)) * time.Millisecond)
	}
	c.Net.Listen(listener{})
	c.Close()
}

func (d *decisions) note(from uint64, m *raftpb.Message) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.base == 0 {
		d.base = max(m.GetIndex(), m.GetCommit())
	}
	for _, e := range m.GetEntries() {
		text := "WRITE of 4 KiB" // all writes are, and whether one goes as a reference varies with the ticks
		if !isReference(e) {
			text = entryText(e.GetData())
		}
		d.lines[fmt.Sprintf("%3d  node %d: %s", e.GetIndex()-d.base, from, text)] = true
	}
}
