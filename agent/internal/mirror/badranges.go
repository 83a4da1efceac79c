package mirror

import (
	"cmp"
	"slices"

	"trinas/replica/volume"
)

// badRange is a run of bad blocks in a disk, in bytes.
type badRange struct {
	Offset uint64 `json:"offset"`
	Length uint64 `json:"length"`
}

func (r badRange) end() uint64 { return r.Offset + r.Length }

// badRanges ascend, and do not overlap.
type badRanges []badRange

// maxBadRanges bounds the ranges that are recorded for one disk of a copy, so that its manifest fits
// into a record. Further ones are marked all the same, and the volume's own health lists them.
const maxBadRanges = windowExtents

func (rs badRanges) bytes() (n uint64) {
	for _, r := range rs {
		n += r.Length
	}
	return n
}

func (rs badRanges) overlaps(offset, end uint64) bool {
	return slices.ContainsFunc(rs, func(r badRange) bool { return r.Offset < end && offset < r.end() })
}

func (rs badRanges) has(offset uint64) bool { return rs.overlaps(offset, offset+1) }

func (rs badRanges) inExtent(offset uint64) bool {
	return rs.overlaps(offset, offset+volume.ExtentBytes)
}

// without returns the parts of the ranges outside the bytes [offset, end).
func (rs badRanges) without(offset, end uint64) (left badRanges) {
	for _, r := range rs {
		if r.Offset < offset {
			left = append(left, badRange{r.Offset, min(r.end(), offset) - r.Offset})
		}
		if start := max(r.Offset, end); start < r.end() {
			left = append(left, badRange{start, r.end() - start})
		}
	}
	return left
}

// after returns the ranges that a disk lacks once a frame is applied to it.
func (rs badRanges) after(f frame) (joined badRanges) {
	for _, r := range f.ranges {
		rs = rs.without(r.Offset, r.Offset+r.Length)
	}
	all := slices.Concat(rs, f.bad)
	slices.SortFunc(all, func(a, b badRange) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, r := range all {
		if n := len(joined); n > 0 && r.Offset <= joined[n-1].end() {
			joined[n-1].Length = max(joined[n-1].end(), r.end()) - joined[n-1].Offset
		} else if n < maxBadRanges {
			joined = append(joined, r)
		}
	}
	return joined
}
