package sim

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// open opens a snapshot of an image, and compares the file with what it has to hold.
func (m *images) open() {
	name := m.someSnapshot()
	if name == "" {
		return
	}
	path := m.some(m.snaps[name])
	want := m.snaps[name][path]
	m.do("open snapshot "+name, func(ctx context.Context, n *replica.Node) error {
		file, err := n.OpenSnapshot(ctx, "v", name, path)
		if err != nil {
			return err
		}
		at := volume.Attr{File: volume.RootID, Gen: 1}
		for part := range strings.SplitSeq(file, "/") {
			op, res := volume.Op{Kind: volume.Lookup, File: at.File, Gen: at.Gen, Name: part, Cred: root}, volume.Result{}
			if err := n.Do(ctx, m.vol, &op, &res); err != nil {
				return err
			}
			at = res.Obj.After
		}
		for off := 0; off < len(want); off += 1 << 20 {
			op, res := volume.Op{Kind: volume.Read, File: at.File, Gen: at.Gen, Offset: uint64(off), Count: 1 << 20, Cred: root}, volume.Result{}
			if err := n.Do(ctx, m.vol, &op, &res); err != nil {
				return err
			}
			if !bytes.Equal(res.Data, want[off:min(off+1<<20, len(want))]) {
				m.t.Fatalf("snapshot %s of %s differs behind %d: errno %d", name, path, off, res.Err)
			}
		}
		return nil
	}, nil)
}

// Goal: a snapshot that is opened is a file with what the image held, the same for all who open it, that goes with the snapshot; one of the same
// name has another file; what somebody else put beside them stays. An image's snapshots can be deleted all at once.
func TestCluster_OpenSnapshot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 6, 3)
		vol := c.Volume("v")
		m := &images{c: c, t: t, vol: vol, rng: rand.New(rand.NewPCG(6, 1))}
		f, ctx := c.create(vol, "disk.raw"), context.Background()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		write := func(text string) {
			t.Helper()
			if res, err := c.Do(1, vol, writeOp(f, 0, []byte(text)), time.Second); err != nil || res.Err != volume.OK {
				t.Fatalf("write: errno %d, %v", res.Err, err)
			}
		}
		// in returns the names in a directory of the root, and what one of its files holds.
		in := func(path string) (names []string, data string) {
			t.Helper()
			folder, name, _ := strings.Cut(path, "/")
			for _, e := range m.op(folder, volume.Op{Kind: volume.ReadDir, Count: 100, Size: 1 << 16}).Entries {
				if e.Name == name {
					op, res := volume.Op{Kind: volume.Read, File: e.Attr.File, Gen: e.Attr.Gen, Count: 10, Cred: root}, volume.Result{}
					must(c.Node(1).Do(ctx, vol, &op, &res))
					data = string(res.Data)
				}
				if !strings.HasPrefix(e.Name, ".") {
					names = append(names, e.Name)
				}
			}
			return names, data
		}
		open := func(node uint64) string {
			t.Helper()
			path, err := c.Node(node).OpenSnapshot(ctx, "v", "vzdump", "disk.raw")
			must(err)
			return path
		}

		if _, err := c.Node(1).OpenSnapshot(ctx, "v", "vzdump", "disk.raw"); !errors.Is(err, replica.ErrNoSnapshot) {
			t.Errorf("open before there is one: %v", err)
		}
		write("old")
		must(c.Node(1).TakeSnapshot(ctx, "v", "vzdump", []string{"disk.raw"}))
		write("new")
		first := open(2)
		if again := open(3); again != first {
			t.Errorf("%s on one node, %s on another", first, again)
		}
		if names, data := in(first); data != "old" || len(names) != 1 {
			t.Errorf("%s: %q, among %q", first, data, names)
		}
		other := volume.Op{Kind: volume.MkDir, Name: "own"}
		m.op(strings.Split(first, "/")[0], other)

		must(c.Node(3).DeleteSnapshot(ctx, "v", "vzdump", []string{"disk.raw"}))
		if names, _ := in(first); !slices.Equal(names, []string{"own"}) {
			t.Errorf("after the deletion: %q", names)
		}
		time.Sleep(time.Second)
		must(c.Node(1).TakeSnapshot(ctx, "v", "vzdump", []string{"disk.raw"}))
		must(c.Node(1).TakeSnapshot(ctx, "v", "other", []string{"disk.raw"}))
		second := open(1)
		if _, data := in(second); data != "new" || second == first {
			t.Errorf("the next one: %q in %s, after %s", data, second, first)
		}

		must(c.Node(2).DeleteSnapshots(ctx, "v", "disk.raw"))
		if list, err := c.Node(1).Snapshots(ctx, "v", "", false); err != nil || len(list) != 0 {
			t.Errorf("left: %+v, %v", list, err)
		}
		if names, _ := in(second); !slices.Equal(names, []string{"own"}) {
			t.Errorf("left: %q", names)
		}
		must(c.Node(2).DeleteSnapshots(ctx, "v", "disk.raw"))
		if err := c.Node(2).DeleteSnapshots(ctx, "v", "none.raw"); !errors.Is(err, replica.ErrNoImage) {
			t.Errorf("of no image: %v", err)
		}
	})
}

// Goal: a clone of a template, which nobody may write to, can be written to by its owner.
func TestCluster_CloneTemplate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 6, 3)
		m := &images{c: c, t: t, vol: c.Volume("v"), rng: rand.New(rand.NewPCG(6, 1))}
		c.create(m.vol, "base.raw")
		mode := uint32(0o444)
		m.op("base.raw", volume.Op{Kind: volume.SetAttr, Set: volume.SetAttrs{Mode: &mode}})
		if err := c.Node(2).CloneImage(context.Background(), "v", "base.raw", "", "new.raw"); err != nil {
			t.Fatal(err)
		}
		if got := m.op("new.raw", volume.Op{Kind: volume.GetAttr}).Obj.After.Mode; got != 0o640 {
			t.Errorf("mode %o, want 640", got)
		}
	})
}
