package volume

import (
	"math"
	"testing"

	"trinas/replica/disk"
)

// attached returns op as the nth change that comes through an attachment, which awaits answers from oldest on.
func attached(op Op, attachment uint64, n, oldest uint32) Op {
	op.Attached, op.ID = true, attachedID(attachment, n, oldest)
	return op
}

func attachOp(a Attr, node uint16, others ...uint64) Op {
	op := from(node, on(a, Attach))
	op.Others = others
	return op
}

// TestAttachment: what a connection may do, and until when. Each step is a change by one, or something that ends some.
func TestAttachment(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	image := r.must(in(rootDir, Create, "image"))
	if res := r.do(attachOp(image, 1)); res.Err != EFENCED {
		t.Fatalf("attached to an image that is not active: errno %d", res.Err)
	}
	r.must(activateOp(image, 1))
	attach := func(node uint16, others ...uint64) uint64 {
		t.Helper()
		res := r.do(attachOp(image, node, others...))
		if res.Err != OK || res.Verifier != r.index {
			t.Fatalf("errno %d, attachment %d at entry %d", res.Err, res.Verifier, r.index)
		}
		return res.Verifier
	}
	writes := func(what string, node uint16, by uint64, n, oldest uint32, want Errno) {
		t.Helper()
		for _, op := range []Op{write(image, node, what), from(node, on(image, Deallocate))} {
			if res := r.do(attached(op, by, n, oldest)); res.Err != want {
				t.Errorf("%s, kind %d: errno %d, want %d", what, op.Kind, res.Err, want)
			}
			n++ // else it would get the answer of the first
		}
	}
	a := attach(1)
	writes("the first", 1, a, 1, 1, OK)
	writes("ahead of others", 1, a, 9, 5, OK)
	writes("the oldest that is awaited", 1, a, 5, 5, OK)
	writes("answered before", 1, a, 3, 3, EDETACHED)
	writes("nobody's", 1, a+1000, 1, 1, EDETACHED)

	b := attach(1, a)
	writes("beside another", 1, a, 20, 20, OK)
	writes("a number of its own", 1, b, 1, 1, OK)

	r.must(activateOp(image, 2, 1, 2)) // a live migration
	there := attach(2)
	writes("the old side", 1, a, 30, 30, OK)
	writes("the new side", 2, there, 1, 1, OK)

	c := attach(1, b) // a has hung up
	writes("what a had under way", 1, a, 50, 50, EDETACHED)
	writes("b", 1, b, 40, 40, OK)
	writes("c", 1, c, 1, 1, OK)
	writes("another node's lives on", 2, there, 10, 10, OK)

	r.must(activateOp(image, 3, 1, 2, 3))
	r.must(activateOp(image, 2, 1, 2)) // node 3 is lost
	for node, shutOut := range map[uint16]uint32{3: 1, 4: 0} {
		if res := r.do(attachOp(image, node)); res.Err != EFENCED || res.Count != shutOut {
			t.Errorf("node %d: errno %d, shut out: %d", node, res.Err, res.Count)
		}
	}
	r.must(from(1, on(image, Deactivate)))
	writes("not active any more", 1, c, 10, 10, EFENCED)
	r.must(activateOp(image, 1, 1, 2))
	writes("active again, by an old connection", 1, c, 12, 12, EDETACHED)

	last := attach(1)
	writes("around", 1, last, math.MaxInt32, math.MaxInt32, OK)
	writes("almost around", 1, last, math.MaxUint32-1, math.MaxUint32-1, OK)
	writes("around again", 1, last, 3, 3, OK)
	writes("from before", 1, last, math.MaxUint32-3, math.MaxUint32-3, EDETACHED)
}

// TestAttachment_Again: an Attach whose answer was lost gives the same attachment when it is repeated.
func TestAttachment_Again(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	image := r.must(in(rootDir, Create, "image"))
	r.must(activateOp(image, 1))
	op := attachOp(image, 1).by(77, 1)
	first := r.do(op)
	again := r.do(op)
	if first.Err != OK || again.Err != OK || first.Verifier == 0 || again.Verifier != first.Verifier {
		t.Errorf("first %d, then %d", first.Verifier, again.Verifier)
	}
}

// TestAttachment_Full: an image takes so many connections and says so.
func TestAttachment_Full(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	image := r.must(in(rootDir, Create, "image"))
	r.must(activateOp(image, 1))
	var all []uint64
	for range MaxAttachments {
		res := r.do(attachOp(image, 1, all...))
		if res.Err != OK {
			t.Fatalf("connection %d: errno %d", len(all)+1, res.Err)
		}
		all = append(all, res.Verifier)
	}
	if res := r.do(attachOp(image, 1, all...)); res.Err != EMLINK {
		t.Errorf("one more: errno %d", res.Err)
	}
}

// TestAttachment_Durable: attachments are part of the table, in a checkpoint of a version of their own; without any, an older one opens it.
func TestAttachment_Durable(t *testing.T) {
	mem := disk.NewMem(1)
	r := newRig(t, mem.FS())
	image := r.must(in(rootDir, Create, "image"))
	r.must(activateOp(image, 1))
	before := r.digest(false)
	a := r.do(attachOp(image, 1)).Verifier
	r.must(attached(write(image, 1, "x"), a, 7, 5))
	if r.v.table.imageVersion() != checkpointDisks || r.digest(false) == before {
		t.Error("attachments are not in the table")
	}
	want := r.digest(true)
	r.checkpoint()
	r.log = nil
	r.open(mem.FS(), Options{})
	if r.digest(true) != want {
		t.Error("another volume after a restart")
	}
	if res := r.do(attached(write(image, 1, "y"), a, 4, 4)); res.Err != EDETACHED {
		t.Errorf("a change that was answered before the restart: errno %d", res.Err)
	}
	r.must(from(1, on(image, Deactivate)))
	if v := r.v.table.imageVersion(); v != checkpointVersion {
		t.Errorf("without attachments the checkpoint has version %d", v)
	}
}
