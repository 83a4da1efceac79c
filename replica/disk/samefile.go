package disk

import "os"

// Distinct reports whether two open files are known to be different files. They are if the name of
// the first was given to another file before the second was opened.
func Distinct(a, b File) bool {
	switch a := a.(type) {
	case *memFile:
		b, ok := b.(*memFile)
		return ok && a.node != b.node
	case *osFile:
		b, ok := b.(*osFile)
		if !ok {
			return false
		}
		infoA, errA := a.f.Stat()
		infoB, errB := b.f.Stat()
		return errA == nil && errB == nil && !os.SameFile(infoA, infoB)
	}
	return false
}
