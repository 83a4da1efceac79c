package diskhealth

import (
	"bytes"
	"errors"
	"fmt"

	"trinas/replica/disk"
)

// ProbeFile is the name of the file that a probe writes.
const ProbeFile = "probe"

// Probe durably writes that many bytes to ProbeFile in dir, and reads them back from the disk. sizeBytes is a
// multiple of disk.BlockBytes. The file stays, so that the next probe need not wait for the file system's journal.
func Probe(dir disk.FS, sizeBytes int) error {
	f, err := dir.Open(ProbeFile, disk.Create)
	if err != nil {
		return err
	}
	written, read := disk.AlignedBytes(sizeBytes), disk.AlignedBytes(sizeBytes)
	for i := range written {
		written[i] = byte(i) // ZFS stores no zeros
	}
	if err = f.WriteSync(written, 0); err == nil {
		_, err = f.ReadStored(read, 0)
	}
	if err == nil && !bytes.Equal(read, written) {
		err = fmt.Errorf("%s does not hold what was written to it", dir.Path(ProbeFile))
	}
	return errors.Join(err, f.Close())
}

// ProbeOnce is Probe, but removes the file.
func ProbeOnce(dir disk.FS, sizeBytes int) error {
	if err := Probe(dir, sizeBytes); err != nil {
		_ = dir.Remove(ProbeFile) // it may not exist
		return err
	}
	return dir.Remove(ProbeFile)
}

// IsFailure reports whether a probe's error is the disk's fault. A lack of space or of file descriptors is not.
func IsFailure(err error) bool { return err != nil && !disk.IsNoSpace(err) && !disk.NoDescriptor(err) }
