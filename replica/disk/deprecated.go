package disk

// This file keeps the exported names of earlier releases.

// Deprecated: Use IsNoSpace.
func NoRoom(err error) bool { return IsNoSpace(err) }

// Deprecated: Use RetryOnEMFILE.
func Patient(fsys FS, release func(), stop <-chan struct{}) FS {
	return RetryOnEMFILE(fsys, release, stop)
}
