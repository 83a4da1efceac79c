package volume

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"trinas/replica/disk"
)

// namesOf returns every path of every file, by looking at all of them.
func namesOf(r *rig) map[FileID][]string {
	out := map[FileID][]string{RootID: {""}}
	var walk func(dir *inode, path string)
	walk = func(dir *inode, path string) {
		for _, e := range dir.dir.entries {
			if e.file == 0 {
				continue
			}
			out[e.file] = append(out[e.file], path+e.name)
			if child := r.v.table.inodes[e.file]; child.typ == Directory {
				walk(child, path+e.name+"/")
			}
		}
	}
	walk(r.v.table.inodes[RootID], "")
	return out
}

// strays returns how many of the volume's files have a hint that is wrong.
func strays(r *rig) int {
	_, lost := r.v.table.paths(slices.Collect(maps.Keys(r.v.table.inodes)))
	return len(lost)
}

// Goal: a file's path is right after whatever happened to its names, and costs a look at all names only where one of
// several links was removed, and only once.
func TestPaths(t *testing.T) {
	mem := disk.NewMem(1)
	r := newRig(t, mem.FS())
	a := r.must(in(rootDir, MkDir, "a"))
	b := r.must(in(a, MkDir, "b"))
	f := r.must(in(b, Create, "f"))
	other := r.must(in(b, Create, "other"))
	var step string
	check := func(file Attr, want string, wantStrays int) {
		t.Helper()
		if n := strays(r); n != wantStrays {
			t.Errorf("%s: %d hints are wrong, want %d", step, n, wantStrays)
		}
		if got := r.v.Path(file.File); got != want {
			t.Errorf("%s: path %q, want %q", step, got, want)
		}
		if n := strays(r); n != 0 {
			t.Errorf("%s: %d hints are wrong after they were mended", step, n)
		}
	}
	do := func(name string, op Op) {
		t.Helper()
		step = name
		if res := r.do(op); res.Err != OK {
			t.Fatalf("%s: errno %d", name, res.Err)
		}
	}
	check(f, "a/b/f", 0)
	do("renamed in its directory", in(b, Rename, "f").to(b, "g"))
	check(f, "a/b/g", 0)
	do("renamed over another file", in(b, Rename, "g").to(b, "other"))
	check(f, "a/b/other", 0)
	check(other, "", 0)
	do("moved to another directory", in(b, Rename, "other").to(rootDir, "h"))
	check(f, "h", 0)
	do("moved back", in(rootDir, Rename, "h").to(b, "f"))
	do("directory above renamed", in(rootDir, Rename, "a").to(rootDir, "c"))
	check(f, "c/b/f", 0)
	do("directory above moved", in(a, Rename, "b").to(rootDir, "d"))
	check(f, "d/f", 0)

	do("linked", on(f, Link).to(a, "second"))
	check(f, "c/second", 0)
	do("link removed that the hint names", in(a, Remove, "second"))
	check(f, "d/f", 1)
	do("linked again", on(f, Link).to(a, "second"))
	do("other link removed", in(b, Remove, "f"))
	check(f, "c/second", 0)
	do("linked once more", on(f, Link).to(b, "f"))
	x := r.must(in(b, Create, "x"))
	do("link replaced that the hint names", in(b, Rename, "x").to(b, "f"))
	check(f, "c/second", 1)
	check(x, "d/f", 0)

	do("linked a last time", on(f, Link).to(b, "third"))
	do("directory of the link that the hint names is emptied", in(b, Remove, "third"))
	r.must(in(b, Remove, "f"))
	do("and removed", in(rootDir, RmDir, "d"))
	check(f, "c/second", 1)
	do("removed", in(a, Remove, "second"))
	check(f, "", 0)

	got := r.v.Paths(f.File, a.File, RootID, 9999)
	if want := map[FileID]string{RootID: "", a.File: "c"}; !maps.Equal(got, want) {
		t.Errorf("paths %v, want %v", got, want)
	}
}

// Goal: the same for anything that can happen to names. Method: operations at random; after some of them every file has
// one of the paths that a walk finds, and no other file has one. Hints that are wrong, repaired, or created again from a
// checkpoint are in no digest.
func TestPaths_Random(t *testing.T) {
	const steps = 1500
	rng := rand.New(rand.NewPCG(1, 2))
	mem := disk.NewMem(1)
	r := newRig(t, mem.FS())
	pick := func(typ FileType) (Attr, bool) {
		var all []Attr
		for in := r.v.table.first; in != nil; in = in.next {
			if in.typ == typ {
				all = append(all, in.attr())
			}
		}
		if len(all) == 0 {
			return Attr{}, false
		}
		return all[rng.IntN(len(all))], true
	}
	repaired := 0
	check := func(step int) {
		before, err := r.v.Digest(false)
		if err != nil {
			t.Fatal(err)
		}
		repaired += strays(r)
		want := namesOf(r)
		asked := slices.Collect(maps.Keys(want))
		asked = append(asked, FileID(r.index+1))
		got := r.v.Paths(asked...)
		for id, names := range want {
			if path, there := got[id]; !there || !slices.Contains(names, path) {
				t.Fatalf("step %d: file %d has path %q (%v), want one of %q", step, id, path, there, names)
			}
		}
		if len(got) != len(want) {
			t.Fatalf("step %d: %d paths, want %d", step, len(got), len(want))
		}
		if n := strays(r); n != 0 {
			t.Fatalf("step %d: %d hints are wrong after they were mended", step, n)
		}
		if after, err := r.v.Digest(false); err != nil || after != before {
			t.Fatalf("step %d: the digest has changed (%v)", step, err)
		}
	}
	for step := range steps {
		name, name2 := fmt.Sprint(rng.IntN(6)), fmt.Sprint(rng.IntN(6))
		dir, _ := pick(Directory)
		dir2, _ := pick(Directory)
		switch rng.IntN(10) {
		case 0, 1:
			r.do(in(dir, MkDir, name))
		case 2, 3:
			r.do(in(dir, Create, name))
		case 4, 5:
			if file, ok := pick(Regular); ok {
				r.do(on(file, Link).to(dir, name))
			}
		case 6, 7:
			r.do(in(dir, Rename, name).to(dir2, name2))
		case 8:
			r.do(in(dir, Remove, name))
		case 9:
			r.do(in(dir, RmDir, name))
		}
		if rng.IntN(10) == 0 {
			check(step)
		}
		if step%300 != 299 {
			continue
		}
		before, err := r.v.Digest(false)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.v.Checkpoint(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := r.v.Close(); err != nil {
			t.Fatal(err)
		}
		r.open(mem.FS(), Options{})
		if n := strays(r); n != 0 {
			t.Fatalf("step %d: %d hints are wrong after a restart", step, n)
		}
		if after, err := r.v.Digest(false); err != nil || after != before {
			t.Fatalf("step %d: the digest has changed by a restart (%v)", step, err)
		}
	}
	if repaired == 0 {
		t.Error("no hint was ever wrong: the test tests nothing")
	}
}

// Goal: paths can be asked for while entries are applied and a checkpoint is taken (the race detector looks on), and a
// file that is always there always has one.
func TestPaths_Beside(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	f := r.must(in(rootDir, Create, "a"))
	var done atomic.Bool
	var asking sync.WaitGroup
	for range 2 {
		asking.Go(func() {
			for !done.Load() {
				if r.v.Path(f.File) == "" {
					t.Error("the file has no path")
					return
				}
			}
		})
	}
	asking.Go(func() {
		for !done.Load() {
			if _, err := r.v.Checkpoint(t.Context()); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 200 {
		r.must(on(f, Link).to(rootDir, "b"))
		r.must(in(rootDir, Remove, "b")) // which the hint names
		r.must(on(f, Link).to(rootDir, "b"))
		r.must(in(rootDir, Remove, "a"))
		r.must(in(rootDir, Rename, "b").to(rootDir, "a"))
	}
	done.Store(true)
	asking.Wait()
}

// BenchmarkPaths names 512 files of 200,000: all in one directory, or 100 in each of 2,000 directories, five deep; and
// the same when all their hints are wrong.
func BenchmarkPaths(b *testing.B) {
	const files, asked = 200_000, 512
	for _, layout := range []struct {
		name   string
		perDir int
	}{{"one directory", files}, {"2000 directories", 100}} {
		r := newRig(b, disk.NewMem(1).FS())
		above := rootDir
		for range 4 {
			above = r.must(in(above, MkDir, "above"))
		}
		var ids []FileID
		var dir Attr
		for i := range files {
			if i%layout.perDir == 0 {
				dir = r.must(in(above, MkDir, fmt.Sprintf("directory%d", i)))
			}
			f := r.must(in(dir, Create, fmt.Sprintf("file%d", i)))
			if i%(files/asked) == 0 && len(ids) < asked {
				ids = append(ids, f.File)
			}
		}
		run := func(b *testing.B, before func()) {
			b.ReportAllocs()
			for b.Loop() {
				before()
				if got := r.v.Paths(ids...); len(got) != asked {
					b.Fatal(len(got))
				}
			}
		}
		b.Run(layout.name, func(b *testing.B) { run(b, func() {}) })
		b.Run(layout.name+", hints wrong", func(b *testing.B) {
			run(b, func() {
				for _, id := range ids {
					r.v.table.inodes[id].named = place{}
				}
			})
		})
	}
}
