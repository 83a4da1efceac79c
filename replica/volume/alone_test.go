package volume

import (
	"testing"

	"trinas/replica/disk"
)

// Goal: a node is alone with an image while it is active there and nowhere else, and never with a file that nobody has activated, nor on a
// replica whose objects may be newer than its table.
func TestAlone(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	image := r.must(in(rootDir, Create, "image"))
	check := func(step string, want ...uint16) {
		t.Helper()
		for node := uint16(1); node <= 3; node++ {
			if got := r.v.IsSoleWriter(node, image.File, image.Gen); got != (len(want) == 1 && want[0] == node) {
				t.Errorf("%s: node %d is alone: %t", step, node, got)
			}
		}
	}
	r.must(activateOp(image, 1, 1, 2))
	check("not settled")
	r.v.MarkConsistent(0)
	check("active on node 1", 1)
	r.must(activateOp(image, 2, 1, 2))
	check("a live migration")
	r.must(from(1, on(image, Deactivate)))
	check("it is over", 2)
	if r.v.IsSoleWriter(2, image.File, image.Gen+1) {
		t.Error("another file of this number")
	}
	r.must(from(2, on(image, Deactivate)))
	check("active nowhere")
}
