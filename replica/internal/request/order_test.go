package request

import (
	"testing"

	"trinas/replica/volume"
)

// Goal: a change waits for an older one where the order of the two matters, and only there; never for a younger one, and not when
// that has left.
func TestOrder(t *testing.T) {
	const vol = 9
	write := func(file volume.FileID, offset uint64, n int) *volume.Op {
		return &volume.Op{Kind: volume.Write, File: file, Offset: offset, Data: make([]byte, n)}
	}
	name := func(kind volume.Kind, dir volume.FileID, name string) *volume.Op {
		return &volume.Op{Kind: kind, File: dir, Name: name}
	}
	setAttr := &volume.Op{Kind: volume.SetAttr, File: 5}
	rename := &volume.Op{Kind: volume.Rename, File: 1, Name: "a", File2: 2, Name2: "b"}
	link := &volume.Op{Kind: volume.Link, File: 5, File2: 2, Name2: "b"}
	for _, tc := range []struct {
		what string
		a, b *volume.Op
		want bool
	}{
		{"the same bytes", write(5, 0, 100), write(5, 0, 100), true},
		{"a byte in common", write(5, 0, 100), write(5, 99, 100), true},
		{"bytes side by side", write(5, 0, 100), write(5, 100, 100), false},
		{"other files", write(5, 0, 100), write(6, 0, 100), false},
		{"a file's size", write(5, 0, 100), setAttr, true},
		{"attributes", setAttr, setAttr, true},
		{"one name", name(volume.Remove, 1, "a"), name(volume.Create, 1, "a"), true},
		{"two names", name(volume.Remove, 1, "a"), name(volume.Create, 1, "b"), false},
		{"two directories", name(volume.Remove, 1, "a"), name(volume.Create, 2, "a"), false},
		{"the old name", rename, name(volume.MkDir, 1, "a"), true},
		{"the new name", rename, name(volume.RmDir, 2, "b"), true},
		{"a new link", rename, link, true},
		{"the file of a link", link, write(5, 0, 1), false},
		{"a write before a snapshot", write(5, 0, 100), &volume.Op{Kind: volume.Snapshot, Files: []volume.FileRef{{File: 4}, {File: 5}}}, true},
		{"a snapshot of another file", write(5, 0, 100), &volume.Op{Kind: volume.Snapshot, Files: []volume.FileRef{{File: 4}}}, false},
		{"a write before a clone", write(5, 0, 100), &volume.Op{Kind: volume.Clone, File: 5, File2: 1, Name2: "b"}, true},
		{"a query", write(5, 0, 100), &volume.Op{Kind: volume.Read, File: 5, Count: 100}, false},
	} {
		for _, ops := range [][2]*volume.Op{{tc.a, tc.b}, {tc.b, tc.a}} {
			var l Order
			first := l.Enter(vol, ops[0], 7)
			if got := l.Older(vol, ops[1], 8) == first; got != tc.want {
				t.Errorf("%s: waits is %t", tc.what, got)
			}
			if l.Older(vol, ops[1], 6) != nil {
				t.Errorf("%s: waits for a younger one", tc.what)
			}
			if l.Older(vol+1, ops[1], 8) != nil {
				t.Errorf("%s: waits for another volume's", tc.what)
			}
			l.Leave(vol, first)
			if l.Older(vol, ops[1], 8) != nil || len(l.byKey) > 0 {
				t.Errorf("%s: waits for one that has left", tc.what)
			}
		}
	}
}
