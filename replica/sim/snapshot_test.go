package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// images is one who works with images of a volume, one step after the other, and knows what each has to hold.
type images struct {
	c     *Cluster
	t     *testing.T
	rng   *rand.Rand
	vol   volume.ID
	files map[string][]byte            // by path
	snaps map[string]map[string][]byte // by name, then by path
	last  int                          // number of the last name that was given
}

// any returns a node that runs.
func (m *images) any() *replica.Node {
	for {
		if n := m.c.Node(1 + m.rng.Uint64N(3)); n != nil && !n.IsWitness() {
			return n
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// do has something done through some node, again through another one when that ends or takes too long: then it may have been done already.
func (m *images) do(what string, try func(ctx context.Context, n *replica.Node) error, done error) {
	m.t.Helper()
	for tries := 0; ; tries++ {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		err := try(ctx, m.any())
		cancel()
		if err == nil || tries > 0 && done != nil && errors.Is(err, done) {
			return
		}
		if !errors.Is(err, replica.ErrClosed) && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, replica.ErrCutOff) || tries > 20 {
			m.t.Fatalf("%s: %v", what, err)
		}
	}
}

// release ends what a node that ended in the middle of a rollback has left: the images are active there. It is trinas image deactivate, on each
// node that runs. The error has do try again.
func (m *images) release(ctx context.Context, paths []string) error {
	time.Sleep(time.Second)
	err := replica.ErrClosed
	for id := range uint64(3) {
		for _, path := range paths {
			if n := m.c.Node(id + 1); n != nil && !n.IsWitness() {
				err = errors.Join(err, n.Deactivate(ctx, "v", path))
			}
		}
	}
	return err
}

// op carries out an operation on the file at a path.
func (m *images) op(path string, op volume.Op) (res volume.Result) {
	m.t.Helper()
	m.do(fmt.Sprintf("operation %d on %s", op.Kind, path), func(ctx context.Context, n *replica.Node) error {
		find := volume.Op{Kind: volume.Lookup, File: volume.RootID, Gen: 1, Name: path, Cred: root}
		if err := n.Do(ctx, m.vol, &find, &res); err != nil {
			return err
		}
		op := op
		op.File, op.Gen, op.Cred = res.Obj.After.File, res.Obj.After.Gen, root
		if err := n.Do(ctx, m.vol, &op, &res); err != nil || res.Err != volume.EFENCED {
			return err
		}
		return m.release(ctx, []string{path})
	}, nil)
	if res.Err != volume.OK {
		m.t.Fatalf("operation %d on %s: errno %d", op.Kind, path, res.Err)
	}
	return res
}

func (m *images) some(of map[string][]byte) string {
	paths := []string{}
	for path := range of {
		paths = append(paths, path)
	}
	slices.Sort(paths)
	return paths[m.rng.IntN(len(paths))]
}

const mostImage = 3 << 20

// mergeEntries has the log take the entry of a merge, which may hold a whole extent. An entry may have half a segment, and a larger one fails the
// log. An agent's segments have 16 MiB at least.
func mergeEntries(o *replica.Options) { o.SegmentBytes = 2*mib + 256<<10 }

func (m *images) write() {
	path := m.some(m.files)
	off, data := m.rng.IntN(mostImage-70000), make([]byte, 1+m.rng.IntN(60000))
	if m.rng.IntN(2) == 0 { // as a guest's file system does
		off, data = off&^4095, data[:len(data)&^4095]
	}
	for i := range data {
		data[i] = byte(m.rng.Uint32())
	}
	if len(data) == 0 {
		return
	}
	m.op(path, volume.Op{Kind: volume.Write, Offset: uint64(off), Count: uint32(len(data)), Data: data})
	now := m.files[path]
	if grown := off + len(data); grown > len(now) {
		now = append(now, make([]byte, grown-len(now))...)
	}
	copy(now[off:], data)
	m.files[path] = now
}

func (m *images) truncate() {
	path, size := m.some(m.files), uint64(m.rng.IntN(mostImage))
	m.op(path, volume.Op{Kind: volume.SetAttr, Set: volume.SetAttrs{Size: &size}})
	now := m.files[path]
	m.files[path] = append(now[:min(len(now), int(size))], make([]byte, max(0, int(size)-len(now)))...)
}

// read compares an image with what it has to hold, through some node.
func (m *images) read(path string) {
	m.t.Helper()
	want := m.files[path]
	for off := 0; off < len(want); off += 1 << 20 {
		got := m.op(path, volume.Op{Kind: volume.Read, Offset: uint64(off), Count: 1 << 20}).Data
		if part := want[off:min(off+1<<20, len(want))]; !bytes.Equal(got, part) {
			at := 0
			for at < min(len(got), len(part)) && got[at] == part[at] {
				at++
			}
			m.t.Fatalf("%s: %d bytes at %d, want %d; they differ from %d on", path, len(got), off, len(part), off+at)
		}
	}
}

func (m *images) snapshot() {
	m.last++
	name, of := fmt.Sprint("s", m.last), map[string][]byte{}
	for range 1 + m.rng.IntN(2) {
		path := m.some(m.files)
		of[path] = bytes.Clone(m.files[path])
	}
	m.do("snapshot "+name, func(ctx context.Context, n *replica.Node) error {
		return n.TakeSnapshot(ctx, "v", name, keysOf(of))
	}, replica.ErrSnapshotExists)
	m.snaps[name] = of
}

func keysOf(of map[string][]byte) (paths []string) {
	for path := range of {
		paths = append(paths, path)
	}
	return paths
}

func (m *images) someSnapshot() (name string) {
	names := []string{}
	for name := range m.snaps {
		names = append(names, name)
	}
	slices.Sort(names)
	if len(names) == 0 {
		return ""
	}
	return names[m.rng.IntN(len(names))]
}

func (m *images) rollback() {
	name := m.someSnapshot()
	if name == "" {
		return
	}
	m.do("rollback to "+name, func(ctx context.Context, n *replica.Node) error {
		err := n.Rollback(ctx, "v", name, keysOf(m.snaps[name]), true)
		if !errors.Is(err, replica.ErrImageInUse) {
			return err
		}
		return m.release(ctx, keysOf(m.snaps[name]))
	}, nil)
	for path, was := range m.snaps[name] {
		m.files[path] = bytes.Clone(was)
	}
}

func (m *images) clone() {
	if len(m.files) > 5 {
		return
	}
	m.last++
	to := fmt.Sprint("clone", m.last)
	name := m.someSnapshot()
	path, was := m.some(m.files), []byte(nil)
	if name == "" || m.rng.IntN(2) == 0 {
		name, was = "", m.files[path]
	} else {
		path = m.some(m.snaps[name])
		was = m.snaps[name][path]
	}
	m.do("clone", func(ctx context.Context, n *replica.Node) error {
		return n.CloneImage(ctx, "v", path, name, to)
	}, replica.ErrImageExists)
	m.files[to] = bytes.Clone(was)
}

func (m *images) remove() {
	if name := m.someSnapshot(); name != "" {
		m.do("delete snapshot "+name, func(ctx context.Context, n *replica.Node) error {
			return n.DeleteSnapshot(ctx, "v", name, keysOf(m.snaps[name]))
		}, replica.ErrNoSnapshot)
		delete(m.snaps, name)
	}
}

// trouble has one node after the other end, or lose its connections, until stop.
func (m *images) trouble(rng *rand.Rand, stop <-chan struct{}) {
	for {
		id := 1 + rng.Uint64N(3)
		switch rng.IntN(5) {
		case 0:
			m.c.Crash(id)
		case 1:
			m.c.Kill(id)
		case 2:
			m.c.Restart(id)
		case 3:
			m.c.Net.Isolate(id)
		}
		time.Sleep(time.Duration(rng.IntN(1500)) * time.Millisecond)
		m.c.Net.Rejoin(id)
		if m.c.Node(id) == nil {
			m.c.Start(id)
		}
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(2000)) * time.Millisecond):
		}
	}
}

// Goal: images, their snapshots and clones hold what a plain copy of each would, while nodes crash, end and lose each other, whichever node
// leads, is asked, or has to be brought up to date; and all replicas hold the same.
func TestSim_Snapshots(t *testing.T) {
	t.Parallel()
	seeds.Each(t, 2, 12, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 7))
			h := &history{start: time.Now()}
			adjust := []func(*replica.Options){newStates(h).watch()}
			if seed%2 == 0 {
				adjust = append(adjust, shortLog)
			}
			c := New(t, seed, 3, append(adjust, mergeEntries)...)
			m := &images{c: c, t: t, rng: rng, vol: c.Volume("v"), files: map[string][]byte{"a": nil, "b": nil}, snaps: map[string]map[string][]byte{}}
			for path := range m.files {
				c.create(m.vol, path)
			}
			stop, ended := make(chan struct{}), make(chan struct{})
			go func() { m.trouble(rand.New(rand.NewPCG(seed, 8)), stop); close(ended) }()
			steps := []func(){m.write, m.write, m.write, m.write, m.truncate, m.snapshot, m.snapshot, m.rollback, m.clone, m.remove, m.open,
				func() { m.read(m.some(m.files)) }, func() { time.Sleep(200 * time.Millisecond) }}
			for range 120 {
				steps[rng.IntN(len(steps))]()
			}
			close(stop)
			<-ended
			for path := range m.files {
				m.read(path)
			}
			for len(m.snaps) > 0 {
				m.remove()
			}
			if left := m.op(".", volume.Op{Kind: volume.ReadDir, Count: 100, Size: 1 << 16}); slices.ContainsFunc(left.Entries, func(e volume.DirEntry) bool { return e.Name == ".trinas-snapshots" }) {
				if left = m.op(".trinas-snapshots", volume.Op{Kind: volume.ReadDir, Count: 100, Size: 1 << 16}); len(left.Entries) > 2 {
					t.Errorf("files of deleted snapshots are left: %+v", left.Entries)
				}
			}
			c.waitUpToDate(m.vol)
			c.equalDigests(m.vol)
			for path := range m.files {
				m.read(path)
			}
			for _, wrong := range h.wrong {
				t.Error(wrong)
			}
		})
	})
}

// Goal: who asks for what cannot be gets one line that says what is in the way, and nothing is changed.
func TestCluster_SnapshotRefusals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 5, 3)
		vol := c.Volume("v")
		f, ctx := c.create(vol, "disk.raw"), context.Background()
		refused := func(err error, words ...string) {
			t.Helper()
			for _, w := range words {
				if err == nil || !strings.Contains(err.Error(), w) || strings.Contains(err.Error(), "\n") {
					t.Errorf("%v; want one line with %q", err, w)
				}
			}
		}
		n := c.Node(1)
		refused(n.TakeSnapshot(ctx, "v", "one", []string{"other.raw"}), "other.raw", "not there")
		refused(n.TakeSnapshot(ctx, "v", "a b", []string{"disk.raw"}), "letters")
		refused(n.TakeSnapshot(ctx, "v", "one", nil), "name 1 to")
		refused(n.TakeSnapshot(ctx, "w", "one", []string{"disk.raw"}), "no such volume")
		refused(n.Rollback(ctx, "v", "one", []string{"disk.raw"}, false), "no such snapshot", "disk.raw")
		if err := n.TakeSnapshot(ctx, "v", "one", []string{"disk.raw"}); err != nil {
			t.Fatal(err)
		}
		refused(c.Node(2).TakeSnapshot(ctx, "v", "one", []string{"disk.raw"}), "already", "disk.raw")
		if err := c.activate(2, "disk.raw", time.Second); err != nil {
			t.Fatal(err)
		}
		refused(n.Rollback(ctx, "v", "one", []string{"disk.raw"}, true), "active", "stop its guest")
		refused(c.Node(2).Rollback(ctx, "v", "one", []string{"disk.raw"}, false), "active", c.Node(2).Name(), "stop its guest")
		if err := c.Node(2).Rollback(ctx, "v", "one", []string{"disk.raw"}, true); err != nil {
			t.Error(err)
		}
		if res, err := c.Do(2, vol, writeOp(f, 0, []byte("on")), time.Second); err != nil || res.Err != volume.OK {
			t.Errorf("the node that had it active before: errno %d, %v", res.Err, err)
		}
		refused(n.CloneImage(ctx, "v", "disk.raw", "two", "new.raw"), "no such snapshot")
		refused(n.CloneImage(ctx, "v", "disk.raw", "one", "disk.raw"), "already")
		refused(n.CloneImage(ctx, "v", "disk.raw", "one", "away/new.raw"), "directory", "not there")
		if list, err := c.Node(3).Snapshots(ctx, "v", "disk.raw", true); err != nil || len(list) != 1 || list[0].Name != "one" || list[0].HeldBytes == nil {
			t.Errorf("%+v, %v", list, err)
		}
	})
}

// Goal: a disk that fills up in the middle of the merge that follows a deletion loses nothing: images are what they were all the while, and in the
// end their space is back on all replicas, which are the same. Method: one disk is full to the last byte, or all are below half of the reserve.
func TestCluster_SnapshotFullDisk(t *testing.T) {
	t.Parallel()
	for name, sizes := range map[string][3]int64{"one, to the last byte": {0, noByte, 0}, "all": {fullDisk, fullDisk, fullDisk}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 7, 3, mergeEntries)
				m := &images{c: c, t: t, rng: rand.New(rand.NewPCG(7, 7)), vol: c.Volume("v"), files: map[string][]byte{"a": nil}, snaps: map[string]map[string][]byte{}}
				c.create(m.vol, "a")
				used := func() (bytes uint64) {
					for _, v := range c.Node(1).Status(context.Background()).Volumes {
						bytes = v.UsedBytes
					}
					return bytes
				}
				for range 3 {
					for range 40 {
						m.write()
					}
					m.snapshot()
				}
				c.waitUpToDate(m.vol)
				before := used()
				for len(m.snaps) > 0 {
					m.remove()
				}
				c.wait("the first of the room", func() bool { return used() < before })
				for i, size := range sizes {
					if size != 0 {
						c.limit(uint64(i+1), size)
					}
				}
				for range 10 {
					time.Sleep(time.Second)
					m.read("a")
				}
				for i := range sizes {
					c.nodes[i].disk.SetSpace(0)
				}
				c.waitUpToDate(m.vol)
				c.wait("all of the room", func() bool { return used() <= mostImage+mostImage/8 })
				c.equalDigests(m.vol)
				m.read("a")
			})
		})
	}
}
