package inside

import (
	"bytes"
	"slices"
	"testing"
)

// Goal: the comparison accepts an image with or without the step in flight, and refuses one that lacks an
// acknowledged step. A new boot arrives at the same model, and every action occurs.
func TestModel(t *testing.T) {
	seen := map[action]bool{}
	for kind := range guestKinds {
		m, image := newModel(kind, 1, 0), make([]byte, kind.sizeBytes())
		steps := [guestKinds]int{3 * snapshotSteps, 3 * snapshotSteps, copySteps + 1, stripes + 2}[kind]
		for range steps {
			s, before := m.next(), bytes.Clone(image)
			seen[s.action] = true
			fill(image[s.off:s.end], s.off, s.content)
			if m.image.compare(before, s) != nil || m.image.compare(image, s) != nil {
				t.Fatalf("%s: step %d in flight is refused", kind.image(), m.done)
			}
			m.advance()
			if noticed := m.image.compare(before, step{}) != nil; noticed == bytes.Equal(before, image) || s.action == write && !noticed {
				t.Fatalf("%s: the loss of step %+v is noticed: %t", kind.image(), s, noticed)
			}
		}
		if !slices.Equal(newModel(kind, 1, m.done).image, m.image) {
			t.Errorf("%s: the steps do not repeat", kind.image())
		}
	}
	if len(seen) != int(deleteSnapshot)+1 {
		t.Errorf("only these actions occur: %v", seen)
	}
}
