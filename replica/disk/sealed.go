package disk

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
)

// Seal returns the content of a small file with a checksum.
//
//	| SHA-256 of the body: 64 hex digits | "\n" | body |
func Seal(body []byte) []byte {
	sum := sha256.Sum256(body)
	return slices.Concat([]byte(hex.EncodeToString(sum[:])+"\n"), body)
}

// ReadSealed returns the body of such a file. Errors name the file, and match fs.ErrNotExist if it is
// missing.
func ReadSealed(fsys FS, name string) ([]byte, error) {
	raw, err := ReadFile(fsys, name)
	if err != nil {
		return nil, fmt.Errorf("%s cannot be read: %w", fsys.Path(name), err)
	}
	_, body, _ := bytes.Cut(raw, []byte("\n"))
	if !bytes.Equal(raw, Seal(body)) {
		return nil, fmt.Errorf("%s is damaged: the checksum of its %d bytes does not match", fsys.Path(name), len(raw))
	}
	return body, nil
}
