package volume

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	"trinas/replica/volume/internal/extent"
)

// sampleOps has one operation of each kind, with every field set that counts.
func sampleOps() []Op {
	groups := make([]uint32, maxGroups)
	for i := range groups {
		groups[i] = uint32(i) * 1e8
	}
	base := Op{
		Time: -5, Node: 65535, ID: RequestID{1 << 63, 2, 3},
		Cred: Cred{UID: 4, GID: 5, Groups: groups}, File: 6, Gen: 7,
	}
	sets := SetAttrs{
		Mode: new(uint32(0o7777)), UID: new(uint32(1)), GID: new(uint32(2)), Size: new(uint64(1 << 40)),
		AtimeHow: TimeClient, MtimeHow: TimeServer, Atime: -1, Mtime: 1 << 62,
	}
	var ops []Op
	add := func(kind Kind, change func(*Op)) {
		op := base
		op.Kind = kind
		if change != nil {
			change(&op)
		}
		ops = append(ops, op)
	}
	add(GetAttr, nil)
	add(Lookup, func(op *Op) { op.Name = "name" })
	add(Access, func(op *Op) { op.Count = 63 })
	add(ReadLink, nil)
	add(Read, func(op *Op) { op.Offset, op.Count = 1<<63, 1<<20 })
	add(ReadDir, func(op *Op) { op.Offset, op.Count, op.Size = 9, 10, 11 })
	add(FSStat, nil)
	add(Commit, nil)
	add(SetAttr, func(op *Op) { op.Set, op.Guard = sets, new(int64(-9)) })
	add(SetAttr, nil)
	add(Write, func(op *Op) { op.Offset, op.Data = 12, []byte("payload") })
	add(Create, func(op *Op) { op.Name, op.How, op.Set, op.Verifier = strings.Repeat("x", maxName), Exclusive, sets, 99 })
	add(MkDir, func(op *Op) { op.Name, op.Set = "", sets })
	add(Symlink, func(op *Op) { op.Name, op.Target, op.Set = "l", "../t", sets })
	add(MkNod, func(op *Op) { op.Name, op.Type, op.Rdev, op.Set = "n", Block, [2]uint32{8, 1}, sets })
	add(Remove, func(op *Op) { op.Name = "r" })
	add(RmDir, func(op *Op) { op.Name = "d" })
	add(Rename, func(op *Op) { op.Name, op.File2, op.Gen2, op.Name2 = "a", 20, 21, "b" })
	add(Link, func(op *Op) { op.File2, op.Gen2, op.Name2 = 20, 21, "b" })
	add(Activate, func(op *Op) { op.Nodes = []uint16{0, 1, 65535} })
	add(Activate, nil)
	add(Deactivate, nil)
	add(VerifyRange, func(op *Op) { op.Offset, op.Count = 1<<40, 1<<20 })
	add(VerifyTable, func(op *Op) { op.Count = 1024 })
	add(Write, func(op *Op) { op.exact, op.Offset, op.Data, op.Bad = true, 8192, make([]byte, 4096), true })
	add(VerifyNote, func(op *Op) { op.Data = []byte("{}") })
	add(Repair, func(op *Op) {
		op.Offset, op.Verifier, op.Nodes, op.Data = 1<<20, 77, []uint16{2, 3}, []byte("good bytes")
	})
	files := []FileRef{{File: 6, Gen: 7, Path: "images/100/vm-100-disk-0.raw"}, {File: 8, Gen: 9}}
	for _, kind := range []Kind{Snapshot, Rollback, DeleteSnapshot} {
		add(kind, func(op *Op) { op.exact, op.Name, op.Files = true, "before the upgrade", files })
	}
	add(Clone, func(op *Op) { op.exact, op.Name, op.File2, op.Gen2, op.Name2 = true, "s", 20, 21, "copy" })
	add(FreeLayer, func(op *Op) { op.exact, op.Offset = true, 1<<30 })
	add(Merge, func(op *Op) {
		op.exact, op.Offset, op.Verifier, op.Data = true, 1<<30, 76, make([]byte, MaxIOBytes+extent.BitmapBytes)
	})
	add(LocalMerge, func(op *Op) {
		op.exact, op.Offset, op.Verifier, op.Data = true, 1<<30, 76, make([]byte, extent.BitmapBytes+4)
	})
	add(FreezeTop, func(op *Op) { op.exact = true })
	add(Write, func(op *Op) {
		op.exact, op.Offset, op.Data = true, 12, []byte("payload")
		op.Fill = &Fill{At: 5, Head: make([]byte, 12), Tail: make([]byte, 4077)}
	})
	add(ReadMap, func(op *Op) { op.exact, op.Offset, op.Count, op.ID.Sum = true, 1<<40, 3, 0 })
	add(ReadSnapshot, func(op *Op) { op.exact, op.Name, op.Offset, op.Count, op.ID.Sum = true, "hold=1", 1<<40, 3, 0 })
	add(Attach, func(op *Op) { op.exact, op.Others = true, []uint64{1, 1 << 63} })
	add(Attach, func(op *Op) { op.exact = true })
	add(Remove, func(op *Op) { op.exact, op.Name, op.Trash = true, "a.raw", "images/1/a.raw" })
	add(Rename, func(op *Op) {
		op.exact, op.Name, op.File2, op.Gen2, op.Name2, op.Trash = true, "b", 20, 21, "a.raw", "images/1/a.raw"
	})
	for _, attached := range []bool{false, true} {
		add(Deallocate, func(op *Op) { op.exact, op.Attached, op.Offset, op.Count = true, attached, 1<<30, MaxHoleBytes })
	}
	for _, fill := range []*Fill{nil, {At: 5, Head: make([]byte, 12), Tail: make([]byte, 4077)}} {
		add(Write, func(op *Op) {
			op.exact, op.Attached, op.Offset, op.Data, op.Fill = true, true, 12, []byte("payload"), fill
		})
	}
	return ops
}

// TestOp_RoundTrip: every kind comes back as it went, and no shorter, longer or newer one does.
func TestOp_RoundTrip(t *testing.T) {
	for kind := range kinds {
		if k := Kind(kind); k.known() && !slices.ContainsFunc(sampleOps(), func(op Op) bool { return op.Kind == k }) {
			t.Errorf("kind %d has no sample", k)
		}
	}
	for _, op := range sampleOps() {
		b, err := op.Encode([]byte("before"))
		if err != nil {
			t.Fatal(err)
		}
		b = b[len("before"):]
		var got Op
		if err := got.Decode(b); err != nil {
			t.Fatalf("kind %d: %v", op.Kind, err)
		}
		if !reflect.DeepEqual(got, op) {
			t.Errorf("kind %d:\n got %+v\nwant %+v", op.Kind, got, op)
		}
		if PeekKind(b) != op.Kind || PeekID(b) != op.ID && op.Kind != ReadMap { // whose count stands there
			t.Errorf("kind %d: peeked %d, %+v", op.Kind, PeekKind(b), PeekID(b))
		}
		for n := 0; n < len(b); n += 1 + n/1000 {
			if err := got.Decode(b[:n]); err == nil {
				t.Errorf("kind %d: decoded %d of %d bytes", op.Kind, n, len(b))
			}
		}
		if err := got.Decode(append(bytes.Clone(b), 0)); err == nil {
			t.Errorf("kind %d: decoded with a byte too many", op.Kind)
		}
		b[0] = NewestOp + 1
		if err := got.Decode(b); err == nil || !strings.Contains(err.Error(), "upgrade") {
			t.Errorf("kind %d: newer version: %v", op.Kind, err)
		}
	}
}

// TestOp_Room: a Write's header goes before its payload, which does not move.
func TestOp_Room(t *testing.T) {
	op := Op{Kind: Write, Cred: Cred{Groups: make([]uint32, maxGroups)}}
	plain := op
	op.Room = make([]byte, MaxHeaderBytes+100)
	op.Data = op.Room[MaxHeaderBytes:]
	for i := range op.Data {
		op.Data[i] = byte(i)
	}
	b, err := op.Encode(nil)
	if err != nil {
		t.Fatal(err)
	}
	if &b[len(b)-1] != &op.Data[99] || len(b) != MaxHeaderBytes+100 {
		t.Errorf("not in place: %d bytes", len(b))
	}
	plain.Data = op.Data
	if want, _ := plain.Encode(nil); !bytes.Equal(b, want) {
		t.Error("in place, it is another operation")
	}
	if MaxHeaderBytes > 160 {
		t.Errorf("the header takes %d bytes", MaxHeaderBytes)
	}
	if n := testing.AllocsPerRun(100, func() { b, err = op.Encode(nil) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
	for _, room := range [][]byte{op.Room[1:], op.Room[:50], make([]byte, 1000)} {
		bad := op
		bad.Room = room
		if got, err := bad.Encode(nil); err != nil || !bytes.Equal(got, b) {
			t.Errorf("with no room of its own: %d bytes, %v", len(got), err)
		}
	}
}

func TestOp_Stamp(t *testing.T) {
	op := sampleOps()[10]
	b, _ := op.Encode(nil)
	StampTime(b, 1234567890123456789, false)
	var got Op
	if err := got.Decode(b); err != nil || got.Time != 1234567890123456789 {
		t.Errorf("%+v, %v", got, err)
	}
	StampTime(nil, 1, true) // no panic on what is no operation
	if PeekKind(b[:20]) != 0 || PeekID(nil) != (RequestID{}) {
		t.Error("peeked into what is no operation")
	}
}

// TestOp_Versions: what an older node must not get says so by its version, also once it has its time; and nothing else does.
func TestOp_Versions(t *testing.T) {
	for _, op := range sampleOps() {
		want := byte(ExactOp)
		switch {
		case op.Bad:
			want = BadBlocksOp
		case op.Kind >= LocalMerge:
			want = LocalMergeOp
		case op.Trash != "" || op.Kind == ReadSnapshot:
			want = TrashOp
		case op.Kind >= Attach || op.Kind == ReadMap || op.Attached:
			want = DisksOp
		case op.Kind >= Snapshot || op.Fill != nil:
			want = LayersOp
		}
		b, _ := op.Encode(nil)
		for _, exact := range []bool{false, true} {
			StampTime(b, 1, exact)
			if b[0] != want && (exact || want != ExactOp) || b[0] > want {
				t.Errorf("kind %d is of version %d, want %d", op.Kind, b[0], want)
			}
		}
		for v := byte(LayersOp); v <= NewestOp; v++ {
			b[0] = v
			if op.Kind != Write && (op.Decode(b) == nil) != (v == want) {
				t.Errorf("kind %d of version %d: taken in version %d: %v", op.Kind, want, v, v != want)
			}
		}
	}
}

func TestOp_Limits(t *testing.T) {
	for name, op := range map[string]Op{
		"kind":     {Kind: ReadSnapshot + 1},
		"groups":   {Kind: GetAttr, Cred: Cred{Groups: make([]uint32, 17)}},
		"name":     {Kind: Lookup, Name: strings.Repeat("x", maxName+1)},
		"data":     {Kind: Write, Data: make([]byte, MaxIOBytes+1)},
		"how":      {Kind: Create, How: 3},
		"bad kind": {Kind: Deallocate, Bad: true},
		"bad part": {Kind: Write, Bad: true, Data: make([]byte, 512)},
		"files":    {Kind: Snapshot, Files: make([]FileRef, MaxTogether+1)},
		"path":     {Kind: Snapshot, Files: []FileRef{{Path: strings.Repeat("x", maxName+1)}}},
		"fill":     {Kind: Write, Fill: &Fill{Head: make([]byte, 4096)}},
		"filled":   {Kind: Read, Fill: &Fill{}},
		"trash":    {Kind: RmDir, Trash: "images/1"},
		"others":   {Kind: Attach, Others: make([]uint64, MaxAttachments+1)},
		"attached": {Kind: SetAttr, Attached: true},
		"time":     {Kind: SetAttr, Set: SetAttrs{AtimeHow: 3}},
	} {
		if _, err := op.Encode(nil); err == nil {
			t.Errorf("%s: encoded", name)
		}
	}
}

// FuzzOp_Decode: no input panics, and what decodes encodes to the same bytes, but for values of
// attributes that are not set.
func FuzzOp_Decode(f *testing.F) {
	for _, op := range sampleOps() {
		b, _ := op.Encode(nil)
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var op, again Op
		if op.Decode(b) != nil {
			return
		}
		c, err := op.Encode(nil)
		if err != nil || len(c) != len(b) {
			t.Fatalf("decoded %d bytes, encodes to %d: %v", len(b), len(c), err)
		}
		if err := again.Decode(c); err != nil || !reflect.DeepEqual(op, again) {
			t.Fatalf("%v\n%+v\n%+v", err, op, again)
		}
	})
}
