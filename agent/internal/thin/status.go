package thin

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// poolSuffix ends the name and the UUID of the device that LVM creates for a thin pool in use.
const poolSuffix = "-tpool"

// Status is the kernel's report on a thin pool.
type Status struct {
	ChunkBytes         uint64 `json:"chunk_bytes"`
	Chunks             uint64 `json:"chunks"`
	UsedChunks         uint64 `json:"used_chunks"`
	MetadataBlocks     uint64 `json:"metadata_blocks"`
	UsedMetadataBlocks uint64 `json:"used_metadata_blocks"` // with the kernel's own reserve
	ReadOnly           bool   `json:"read_only"`            // also while the metadata is full
	Damaged            bool   `json:"damaged"`              // the numbers may be 0
}

// Query asks the device mapper for the status of a thin pool's device, whose name may be untrusted. It needs
// root, and can hang with the pool's disk. lvs would scan disks and take locks.
func Query(device string) (Status, error) {
	var call struct {
		unix.DmIoctl
		target unix.DmTargetSpec
		line   [512]byte
	}
	if !strings.HasSuffix(device, poolSuffix) || len(device) >= len(call.Name) || strings.ContainsRune(device, 0) {
		return Status{}, fmt.Errorf("%.200q is not the name of a thin pool's device", device)
	}
	control, err := os.Open("/dev/mapper/control")
	if err != nil {
		return Status{}, err
	}
	defer control.Close()
	call.Version[0] = unix.DM_VERSION_MAJOR
	call.Data_size, call.Data_start = uint32(unsafe.Sizeof(call)), unix.SizeofDmIoctl
	call.Flags = unix.DM_NOFLUSH_FLAG // otherwise each query commits the metadata (dm-thin.c, pool_status)
	copy(call.Name[:], device)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, control.Fd(), unix.DM_TABLE_STATUS, uintptr(unsafe.Pointer(&call))); errno != 0 {
		return Status{}, fmt.Errorf("read the status of %s: %w", device, errno)
	}
	if unix.ByteSliceToString(call.target.Target_type[:]) != "thin-pool" {
		return Status{}, errors.New(device + " is not an active thin pool")
	}
	return parseStatus(unix.ByteSliceToString(call.line[:]), call.target.Length*512)
}

// parseStatus reads a status line (Linux, Documentation/admin-guide/device-mapper/thin-provisioning.rst).
func parseStatus(line string, sizeBytes uint64) (s Status, err error) {
	words := strings.Fields(line)
	if slices.Contains(words, "Fail") {
		return Status{Damaged: true}, nil
	}
	var transaction uint64
	_, err = fmt.Sscanf(line, "%d %d/%d %d/%d", &transaction, &s.UsedMetadataBlocks, &s.MetadataBlocks, &s.UsedChunks, &s.Chunks)
	if err != nil || s.Chunks == 0 {
		return Status{}, fmt.Errorf("the kernel reports the status %q", line)
	}
	s.ChunkBytes = sizeBytes / s.Chunks
	s.ReadOnly, s.Damaged = slices.Contains(words, "ro"), slices.Contains(words, "needs_check")
	return s, nil
}
