package volume

// FileWrittenBy returns the file whose data a log entry or an indirect entry changes. It returns
// false for other operations, and for bytes that cannot be decoded.
func FileWrittenBy(entry []byte) (FileID, bool) {
	var op Op
	if op.decodeEntry(entry) != nil || op.Kind != Write && op.Kind != Deallocate {
		return 0, false
	}
	return op.File, true
}
