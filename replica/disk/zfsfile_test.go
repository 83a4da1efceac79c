package disk

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"trinas/test/seeds"
)

// newZFS returns a disk that replays as ZFS does, and counts its syncs.
func newZFS(seed uint64) (m *Mem, syncs *int) {
	m, syncs = NewMem(seed), new(int)
	m.SetZFSReplay(true)
	m.OnOp(func(op, _ string, _, _ int64) error {
		if op == "sync" {
			*syncs++
		}
		return nil
	})
	return m, syncs
}

func write(t *testing.T, f File, p []byte, off int64) {
	t.Helper()
	_, err := f.WriteAt(p, off)
	check(t, err)
}

// Goal: the model loses data after the same steps as ZFS, and the rule prevents that. The steps are: write
// a, write b, write a neighbour in the same record, punch, truncate, sync, and kill the process.
func TestZFS_Orders(t *testing.T) {
	const size = 64 << 10
	for steps, losesData := range map[string]bool{
		"abs": false, "pbs": false, "aspbs": false, "apsbs": false, "apbsbs": false,
		"apbs": true, "atbs": true, "npbs": true, "apkbs": true, "atkbs": true,
	} {
		for _, withRule := range []bool{false, true} {
			m, _ := newZFS(1)
			open := func() File {
				f := create(t, m.FS(), "f")
				if withRule {
					return f
				}
				return unwrap(f)
			}
			f := open()
			check(t, m.FS().SyncDir("."))
			for _, step := range []byte(steps) {
				switch step {
				case 'a', 'b':
					write(t, f, fill(size, step), 0)
				case 'n':
					write(t, f, fill(size, step), size)
				case 'p':
					check(t, f.PunchHole(0, size))
				case 't':
					check(t, f.Truncate(0))
				case 's':
					check(t, f.Sync())
				case 'k':
					m.Kill()
					f = open()
				}
			}
			m.Crash()
			if lost := !bytes.HasPrefix(content(t, open()), fill(size, 'b')); lost != (losesData && !withRule) {
				t.Errorf("steps %s, with the rule %t: lost %t", steps, withRule, lost)
			}
		}
	}
}

// Goal: the model pads a file after the same steps as ZFS: write, and set the size.
func TestZFS_Padding(t *testing.T) {
	const size = 100_000
	for steps, want := range map[string]int{"w": size, "wt": size, "twt": size, "tw": zfsRecordBytes} {
		m, _ := newZFS(1)
		f := create(t, m.FS(), "f")
		for _, step := range steps {
			if step == 'w' {
				write(t, f, fill(size, 'a'), 0)
			} else {
				check(t, f.Truncate(size))
			}
		}
		check(t, errors.Join(f.Sync(), m.FS().SyncDir(".")))
		m.Crash()
		if got := len(content(t, create(t, m.FS(), "f"))); got != want {
			t.Errorf("steps %s: %d bytes, want %d", steps, got, want)
		}
	}
}

// Goal: a crash keeps all that was synced, after any order of changes.
func TestZFS_RandomOrders(t *testing.T) {
	seeds.Each(t, 2, 5, func(t *testing.T, seed uint64) {
		m, _ := newZFS(seed)
		rng := rand.New(rand.NewPCG(seed, 0))
		for round := range 200 {
			f := create(t, m.FS(), "f")
			check(t, m.FS().SyncDir("."))
			for range 12 {
				off, p := rng.Int64N(64)*BlockBytes, aligned((1+rng.IntN(8))*BlockBytes, byte(1+rng.IntN(255)))
				switch rng.IntN(10) {
				case 0:
					check(t, f.Truncate(off+rng.Int64N(BlockBytes)))
				case 1:
					f = create(t, m.FS(), "f")
				case 2:
					check(t, f.WriteSync(p, off))
				case 3:
					check(t, f.WriteDirect(p, off))
				case 4, 5:
					write(t, f, p, off+rng.Int64N(BlockBytes))
				default:
					check(t, f.PunchHole(off, int64(len(p))))
				}
			}
			check(t, f.Sync())
			synced := content(t, f)
			if m.Crash(); !bytes.HasPrefix(content(t, create(t, m.FS(), "f")), synced) {
				t.Fatalf("round %d: the crash has changed synced bytes", round)
			}
		}
	})
}

// Goal: a new file costs no sync. An fstrim beside writes costs one for each maxFreedRanges, and the reuse
// of all its ranges one more.
func TestZFS_Syncs(t *testing.T) {
	m, syncs := newZFS(1)
	f := create(t, m.FS(), "f")
	check(t, f.Truncate(0))
	check(t, f.Truncate(1<<30))
	const ranges = maxFreedRanges + 100
	for i := range int64(ranges) {
		check(t, f.PunchHole((2*i+1)*BlockBytes, BlockBytes))
		write(t, f, fill(BlockBytes, 'a'), 0)
	}
	if *syncs != 1 {
		t.Errorf("%d syncs for %d punches", *syncs, ranges)
	}
	for i := range int64(ranges) {
		write(t, f, []byte("b"), (2*i+1)*BlockBytes)
	}
	if *syncs != 2 {
		t.Errorf("%d syncs after the ranges were written again", *syncs)
	}
}

// Goal: a sync does not cover a punch that comes while it runs, and a failed one covers none.
func TestZFS_IncompleteSyncs(t *testing.T) {
	m, _ := newZFS(1)
	f := create(t, m.FS(), "f")
	write(t, f, fill(BlockBytes, 'a'), 0)
	duringSync := func() error { return f.PunchHole(0, BlockBytes) }
	m.OnOp(func(op, _ string, _, _ int64) error {
		if op == "sync" {
			return duringSync()
		}
		return nil
	})
	check(t, f.Sync())
	duringSync = func() error { return syscall.EIO }
	for range 2 {
		_, err := f.WriteAt([]byte("b"), 0)
		want(t, err, syscall.EIO)
	}
}
