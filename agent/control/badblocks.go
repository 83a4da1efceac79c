package control

import (
	"cmp"
	"fmt"
	"strings"

	"trinas/replica/text"
)

// BadBlocks are the blocks that a mirror's copy lacks, because the source could not read them. Reading
// them in the copy fails.
type BadBlocks struct {
	SizeBytes uint64 `json:"size_bytes"`
	// Copy is the copy's ID, and Ranges has the first of the blocks. The source's site knows neither.
	Copy   string     `json:"copy,omitempty"`
	Ranges []BadRange `json:"ranges,omitempty"`
}

// BadRange is a run of bad blocks in a disk, in bytes.
type BadRange struct {
	Path   text.Name `json:"path"`
	Offset uint64    `json:"offset"`
	Length uint64    `json:"length"`
}

// String returns a clause such as "copy=ID lacks 4.0 KiB (PATH at offset 8192)".
func (b BadBlocks) String() string {
	const maxShown = 3
	var places []string
	var shownBytes uint64
	for _, r := range b.Ranges[:min(len(b.Ranges), maxShown)] {
		places, shownBytes = append(places, fmt.Sprintf("%s at offset %d", r.Path, r.Offset)), shownBytes+r.Length
	}
	clause := fmt.Sprintf("%s lacks %s", cmp.Or(b.Copy, "its newest copy"), text.Bytes(b.SizeBytes))
	if len(places) == 0 {
		return clause
	}
	if shownBytes < b.SizeBytes {
		places = append(places, "and more")
	}
	return fmt.Sprintf("%s (%s)", clause, strings.Join(places, ", "))
}
