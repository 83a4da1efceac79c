package thin

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"trinas/replica/disk"
)

// host has a file system of 1,000 GiB in a partition, on LUKS, on a thin LV.
type host struct {
	disk.FS
	t          *testing.T
	root       string
	watcher    *Watcher
	freeBytes  uint64
	writeBacks atomic.Int32

	mu      sync.Mutex
	answer  func() (Status, error)
	queries int
}

func newHost(t *testing.T) *host {
	h := &host{t: t, root: t.TempDir(), freeBytes: 990 * gib}
	h.FS, h.watcher = disk.OS(h.root), NewWatcher(h.root, h.query)
	h.watcher.writeBack = func(string) { h.writeBacks.Add(1) }
	h.write("proc/self/mounts", "/dev/part / ext4 rw,discard 0 0")
	h.write("sys/block/luks/part/partition", "1")
	h.write("sys/block/pool/dm/uuid", "LVM-abc-tpool")
	h.write("sys/block/pool/dm/name", "pve-data-tpool")
	h.link("sys/block/luks/slaves/lv", "lv")
	h.link("sys/block/lv/slaves/pool", "pool")
	var st unix.Stat_t
	h.must(unix.Stat(h.root, &st))
	h.link(fmt.Sprintf("sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)), "luks/part")
	h.fill(50)
	return h
}

func (h *host) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *host) write(name, line string) {
	h.must(h.MkdirAll(filepath.Dir(name)))
	h.must(os.WriteFile(h.Path(name), []byte(line+"\n"), 0o600))
}

func (h *host) link(name, device string) {
	h.must(h.MkdirAll(filepath.Dir(name)))
	h.must(os.Symlink(h.Path("sys/block/"+device), h.Path(name)))
}

func (h *host) Sub(string) disk.FS { return h }

func (h *host) Space() (disk.Space, error) {
	return disk.Space{TotalBytes: 1000 * gib, FreeBytes: h.freeBytes}, nil
}

func (h *host) query(string) (Status, error) {
	h.mu.Lock()
	answer := h.answer
	h.queries++
	h.mu.Unlock()
	return answer()
}

func (h *host) set(answer func() (Status, error)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.answer, h.queries = answer, 0
}

func (h *host) fill(percent uint64) {
	h.set(func() (Status, error) { return statusOf(percent, 10), nil })
}

// expect measures for a while, as a node does, and checks the result.
func (h *host) expect(after time.Duration, freeBytes uint64, state State) disk.Space {
	h.t.Helper()
	for end := time.Now().Add(after); ; time.Sleep(50 * time.Millisecond) {
		s, err := h.watcher.Over(h).Sub("log").Space()
		if h.must(err); time.Now().Before(end) {
			continue
		}
		if v := h.watcher.Verdicts(); s.FreeBytes != freeBytes || len(v) != 1 || v[0].State != state {
			h.t.Errorf("%d MiB are free, want %d; %+v, want state %d", s.FreeBytes/mib, freeBytes/mib, v, state)
		}
		synctest.Wait()
		return s
	}
}

// Goal: the space follows the pool from the first call on, and includes what the pool has not seen yet.
func TestWatcher_Follows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		if s := h.expect(0, 47*gib, OK); s.LimitedBy != "the thin pool pve/data" || s.CopyOnWrite || s.TotalBytes > 57*gib {
			t.Errorf("%+v", s)
		}
		h.freeBytes -= gib
		h.expect(0, 46*gib, OK)
		stack, err := Find(h.root, h.root)
		h.must(err)
		h.write("sys/fs/ext4/part/delayed_allocation_blocks", fmt.Sprint(gib/stack.blockBytes))
		h.expect(2*queryEvery, 46*gib, OK)
		h.fill(98)
		if s := h.expect(2*queryEvery, lastBytes, Full); !s.CopyOnWrite {
			t.Error("overwrites continue in the last half of the margin")
		}
		h.fill(10)
		h.freeBytes = 5 * gib
		if s := h.expect(2*queryEvery, 5*gib, OK); s.LimitedBy != "" || s.TotalBytes != 1000*gib || h.queries > 2 {
			t.Errorf("%+v after %d queries", s, h.queries)
		}
	})
}

// Goal: delayed blocks are written back early only if a chunk for each of them would fill the pool.
func TestWatcher_ScatteredWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for chunkBytes, want := range map[uint64]int32{40 * gib: 0, 47 * gib: 1} {
			h := newHost(t)
			h.write("sys/fs/ext4/part/delayed_allocation_blocks", fmt.Sprint(chunkBytes>>16))
			_, err := h.watcher.Over(h).Space()
			h.must(err)
			if synctest.Wait(); h.writeBacks.Load() != want {
				t.Errorf("%d GiB of chunks: %d write-backs, want %d", chunkBytes/gib, h.writeBacks.Load(), want)
			}
		}
	})
}

// Goal: a query that hangs or fails blocks nobody, and makes the pool neither healthy nor full.
func TestWatcher_Unknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, release := newHost(t), make(chan struct{})
		defer close(release)
		hang := func() (Status, error) { <-release; return Status{}, errors.New("late") }
		h.set(hang)
		if h.expect(time.Minute, 990*gib, Unknown); h.queries != 1 {
			t.Errorf("%d queries hang", h.queries)
		}
		release <- struct{}{}
		for _, fault := range []func() (Status, error){func() (Status, error) { return Status{}, os.ErrPermission }, hang} {
			h.fill(50)
			h.expect(2*queryEvery, 47*gib, OK)
			h.set(fault)
			h.expect(staleAfter/2, 47*gib, OK)
			h.freeBytes -= 7 * gib
			h.expect(staleAfter, 40*gib, Unknown)
		}
	})
}

// Goal: health still names a full pool when the node has given its disk up, until the pool has space.
func TestWatcher_Forgets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		for _, c := range []struct{ percent, verdicts int }{{100, 1}, {90, 0}} {
			if h.fill(uint64(c.percent)); c.verdicts > 0 {
				h.expect(0, 0, Full)
			}
			for range 3 {
				time.Sleep(forgetAfter)
				h.watcher.Verdicts()
			}
			if v := h.watcher.Verdicts(); len(v) != c.verdicts {
				t.Errorf("at %d %%: %+v", c.percent, v)
			}
			synctest.Wait()
		}
	})
}

func TestFind(t *testing.T) {
	h := newHost(t)
	h.link("sys/fs/btrfs/1/devices/a", "disk")
	h.link("sys/fs/btrfs/1/devices/lv", "lv")
	h.link("sys/fs/btrfs/2/devices/b", "disk")
	for _, c := range []struct {
		mount, luksDiscards string
		pools               int
		advice              string
	}{
		{"/dev/part / ext4 rw,discard", "65536", 1, ""},
		{"/dev/part / ext4 rw", "65536", 1, "add the mount option discard"},
		{"/dev/part / ext4 rw,discard", "0", 1, "allow discards"},
		{"/dev/a / btrfs rw,discard=async", "0", 1, ""},
		{"/dev/b / btrfs rw", "0", 0, ""},
	} {
		h.write("proc/self/mounts", c.mount)
		h.write("sys/block/luks/queue/discard_max_bytes", c.luksDiscards)
		s, err := Find(h.root, h.root)
		if got := s.DiscardAdvice(); err != nil || len(s.pools) != c.pools || !strings.HasPrefix(got, c.advice) || c.advice == "" && got != "" {
			t.Errorf("%+v: %+v, %q, %v", c, s, got, err)
		}
	}
}
