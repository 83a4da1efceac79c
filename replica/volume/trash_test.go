package volume

import (
	"fmt"
	"testing"

	"trinas/replica/disk"
)

// Goal: a file that is removed or replaced with Trash can be cloned with its last content, also at
// the limit of layers and after a restart. Only its last name counts, and deleting frees everything.
func TestTrash(t *testing.T) {
	fsys := disk.NewMem(1).FS()
	r := newRig(t, fsys)
	r.v.MarkConsistent(0)
	file := func(name string, snapshots int) Attr {
		f := r.must(in(rootDir, Create, name))
		for i := range snapshots {
			r.must(snap(Snapshot, fmt.Sprint(i), r.fillBlocks(f, 1, 1)))
		}
		if res := r.prepared(on(f, Write).data(0, []byte(name))); res.Err != OK {
			t.Fatalf("write: errno %d", res.Err)
		}
		return f
	}
	trash := func(op Op) {
		op.Trash = "images/1/" + op.Name + op.Name2
		r.do(op)
	}
	plain, deep, replaced := file("plain", 0), file("deep", MaxLayers-1), file("replaced", 0)
	r.must(on(plain, Link).to(rootDir, "link"))
	r.must(in(rootDir, Create, "empty"))
	trash(in(rootDir, Remove, "link"))
	trash(in(rootDir, Remove, "missing"))
	if r.v.HasSnapshot(TrashPrefix) {
		t.Fatal("a file that has another name is in the trash")
	}
	trash(in(rootDir, Remove, "plain"))
	trash(in(rootDir, Remove, "deep"))
	trash(in(rootDir, Rename, "empty").to(rootDir, "replaced"))
	trash(in(rootDir, Remove, "replaced")) // which is empty now
	for i := range MaxLayers - 1 {
		r.must(snap(DeleteSnapshot, fmt.Sprint(i), deep))
	}
	r.tidy()
	r.checkpoint()
	r.log = nil
	r.open(fsys, Options{})
	r.v.MarkConsistent(0)

	kept := r.v.Snapshots()
	if u := r.v.Usage(UsageOptions{Listed: listRaw}); len(kept) != 3 || len(u.Files) != 3 || !u.Files[0].Trashed {
		t.Fatalf("the trash has %+v, and the usage is %+v", kept, u)
	}
	for i, f := range []Attr{plain, deep, replaced} {
		op, want := on(f, Clone).to(rootDir, "clone"), []string{"plain", "deep", "replaced"}[i]
		op.Name = kept[i].Name
		if got := r.text(r.must(op), 0, uint32(len(want))); got != want || !kept[i].Removed {
			t.Errorf("%+v holds %q, want %q", kept[i], got, want)
		}
		r.do(in(rootDir, Remove, "clone"))
		r.must(snap(DeleteSnapshot, kept[i].Name, f))
	}
	if r.tidy(); r.v.UsedBytes() != 0 || r.v.Layered() {
		t.Errorf("%d bytes are left", r.v.UsedBytes())
	}
}
