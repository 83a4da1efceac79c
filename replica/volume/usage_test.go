package volume

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"trinas/replica/disk"
)

func listRaw(_, name string) bool { return strings.HasSuffix(name, ".raw") }

// checkUsage fails the test unless the parts of u add up to the used space.
func (r *rig) checkUsage(what string, u Usage) {
	r.t.Helper()
	sum := u.SharedBytes + u.GarbageBytes
	for _, f := range u.Files {
		sum += f.UniqueBytes
		if f.Attr.UsedBytes > f.UniqueBytes+f.SharedBytes {
			r.t.Fatalf("%s: a file shows more than it depends on: %+v", what, f)
		}
	}
	for _, d := range u.Directories {
		sum += d.Bytes
	}
	if used := r.v.Stat().UsedBytes; sum != used || u.UsedBytes != used {
		r.t.Fatalf("%s: the parts are %d bytes of %d: %+v", what, sum, used, u)
	}
}

// expectUsage compares the usage, in blocks, with one line for the totals and for each file and
// directory.
func (r *rig) expectUsage(want ...string) {
	r.t.Helper()
	u := r.v.Usage(UsageOptions{Listed: listRaw, Views: "views"})
	r.checkUsage("usage", u)
	got := []string{fmt.Sprintf("shared %d, garbage %d", u.SharedBytes/disk.BlockBytes, u.GarbageBytes/disk.BlockBytes)}
	for _, f := range u.Files {
		line := fmt.Sprintf("%s: unique %d, shared %d, snapshots %d", f.Path, f.UniqueBytes/disk.BlockBytes, f.SharedBytes/disk.BlockBytes, f.Snapshots)
		if f.Origin != "" {
			line += ", from " + f.Origin + "@" + f.OriginSnapshot
		}
		if f.Removed {
			line += ", removed"
		}
		got = append(got, line)
	}
	for _, d := range u.Directories {
		got = append(got, fmt.Sprintf("/%s: %d files, %d", d.Path, d.Files, d.Bytes/disk.BlockBytes))
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func (r *rig) fillBlocks(f Attr, first, n uint64) Attr {
	r.t.Helper()
	return r.must(on(f, Write).data(first*disk.BlockBytes, bytes.Repeat([]byte{1}, int(n*disk.BlockBytes))))
}

// Goal: each block counts once while a template is cloned, snapshotted and removed, and a clone names
// its origin only as long as that exists.
func TestUsage_Clones(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	r.v.MarkConsistent(0)
	base := r.fillBlocks(r.must(in(rootDir, Create, "base.raw")), 0, 10)
	r.must(snap(Snapshot, "gold", base))
	r.must(on(base, Clone).to(r.must(in(rootDir, MkDir, "views")), "view"))
	r.expectUsage("shared 0, garbage 0", "base.raw: unique 10, shared 0, snapshots 1")

	a, b := r.must(on(base, Clone).to(rootDir, "a.raw")), r.must(on(base, Clone).to(rootDir, "b.raw"))
	r.fillBlocks(a, 9, 3)
	r.fillBlocks(r.must(on(a, Clone).to(rootDir, "c.raw")), 20, 1)
	r.fillBlocks(b, 0, 2)
	r.must(snap(Snapshot, "s", b))
	r.fillBlocks(b, 0, 2)
	r.expectUsage("shared 13, garbage 0",
		"base.raw: unique 0, shared 10, snapshots 1",
		"a.raw: unique 0, shared 13, snapshots 0, from base.raw@gold",
		"b.raw: unique 4, shared 10, snapshots 1, from base.raw@gold",
		"c.raw: unique 1, shared 13, snapshots 0, from a.raw@")

	r.must(snap(DeleteSnapshot, "gold", base))
	for _, name := range []string{"base.raw", "b.raw", "c.raw"} {
		r.do(in(rootDir, Remove, name))
	}
	r.expectUsage("shared 10, garbage 3",
		"a.raw: unique 3, shared 10, snapshots 0",
		fmt.Sprintf("file %d: unique 2, shared 10, snapshots 1, removed", b.File))
}

// Goal: files that are not listed are summed by the first two names of their directory, and a file
// with several names counts once.
func TestUsage_Directories(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	r.v.MarkConsistent(0)
	dir := rootDir
	for i, name := range []string{"a", "b", "c"} {
		r.fillBlocks(r.must(in(dir, Create, "f")), 0, 1<<i)
		dir = r.must(in(dir, MkDir, name))
	}
	f := r.fillBlocks(r.must(in(dir, Create, "f")), 0, 8)
	r.must(on(f, Link).to(dir, "g"))
	r.must(snap(Snapshot, "s", f))
	r.fillBlocks(f, 0, 4)
	r.expectUsage("shared 0, garbage 0", "/: 1 files, 1", "/a: 1 files, 2", "/a/b: 2 files, 16")
}

// BenchmarkUsage has 100,000 small files, and 1,000 images with 30 snapshots each.
func BenchmarkUsage(b *testing.B) {
	for _, c := range []struct {
		name             string
		files, snapshots int
	}{{"f", 100_000, 0}, {"f.raw", 1000, 30}} {
		b.Run(fmt.Sprintf("%d files", c.files), func(b *testing.B) {
			r := newRig(b, disk.NewMem(1).FS())
			r.v.MarkConsistent(0)
			for i := range c.files {
				f := r.must(in(rootDir, Create, fmt.Sprint(i, c.name)))
				for s := range c.snapshots {
					r.must(snap(Snapshot, fmt.Sprint(s), r.fillBlocks(f, 0, 1)))
				}
			}
			for b.Loop() {
				r.v.Usage(UsageOptions{Listed: listRaw})
			}
		})
	}
}
