package volume

import "slices"

// Writers returns the nodes on which a file is active, in ascending order. The caller must not change the
// result.
func (v *Volume) Writers(id FileID, gen uint32) []uint16 {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if in, e := v.table.find(id, gen); e == OK && in.fence != nil {
		return in.fence.writers
	}
	return nil
}

// IsSoleWriter reports whether node is the only one that may change a file's bytes, according to the entries
// applied here, and whether the file's object is no newer than those. Every node may change a file that is
// active nowhere.
func (v *Volume) IsSoleWriter(node uint16, id FileID, gen uint32) bool {
	return v.Consistent() && slices.Equal(v.Writers(id, gen), []uint16{node})
}
