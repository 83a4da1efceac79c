package disk

import (
	"errors"
	"syscall"
)

// IsUnreadable reports whether a read has failed because of the stored data, as at a bad sector. The
// page cache reports EIO. A direct read passes on the block layer's status (blk_errors in
// block/blk-core.c): ENODATA for a medium error, and EILSEQ for a failed integrity check.
func IsUnreadable(err error) bool {
	return err != nil && (errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENODATA) || errors.Is(err, syscall.EILSEQ))
}
