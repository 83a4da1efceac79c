package volume

// CopyNote gives a copy of a replica the last VerifyNote of the original, which no table contains. The next
// checkpoint saves it. The copy has applied the same entries as the original.
func (v *Volume) CopyNote(original *Volume) {
	data := original.Note()
	v.mu.Lock()
	defer v.mu.Unlock()
	if data != nil {
		v.note = note{index: v.applied, data: data}
	}
}
