package volume

import (
	"cmp"
	"slices"

	"trinas/replica/disk"
)

// This file names the files and snapshots that show unrepairable blocks.

// BadRange is a run of bytes of one file that cannot be read, because no reachable replica has them.
type BadRange struct {
	Path          string // from the volume's root; for a removed file, where it was
	Offset, Bytes uint64
	// Live says that the file itself shows the range. Snapshots has those of its snapshots that do, the
	// oldest first.
	Live      bool
	Snapshots []string
	// IntactIn is the newest snapshot of the file that has other data in the range, or "".
	IntactIn string
}

// badRun is a run of unrepairable blocks of an object.
type badRun struct {
	id       ObjectID
	off, end uint64
}

// BadRanges returns the files' ranges for the first limit runs of unrepairable blocks, and counts the
// runs after those. A run that no file or snapshot shows is left out. It takes time in proportion to
// limit times the number of snapshots, and none without bad blocks.
func (v *Volume) BadRanges(limit int) (ranges []BadRange, more int) {
	runs, listed := v.badRuns(), 0
	for i, run := range runs {
		if listed == limit {
			return ranges, len(runs) - i
		}
		if found := v.rangesOf(run); len(found) > 0 {
			ranges, listed = append(ranges, found...), listed+1
		}
	}
	return ranges, 0
}

// ShowsBadBlocks reports whether any file or snapshot shows an unrepairable block of an extent.
func (v *Volume) ShowsBadBlocks(at ExtentAt) bool {
	return slices.ContainsFunc(v.badRuns(), func(run badRun) bool {
		run.off, run.end = max(run.off, at.Offset), min(run.end, at.Offset+ExtentBytes)
		return run.id == at.ID && run.off < run.end && len(v.rangesOf(run)) > 0
	})
}

func (v *Volume) badRuns() (runs []badRun) {
	v.objects.EachBad(func(id ObjectID, off uint64, unrepairable bool) {
		switch last := len(runs) - 1; {
		case !unrepairable:
		case last >= 0 && runs[last].id == id && runs[last].end == off:
			runs[last].end += disk.BlockBytes
		default:
			runs = append(runs, badRun{id, off, off + disk.BlockBytes})
		}
	})
	return runs
}

// rangesOf returns a range for each file that shows a run, itself or in a snapshot.
func (v *Volume) rangesOf(run badRun) (ranges []BadRange) {
	byFile := map[FileID]*BadRange{}
	of := func(file FileID, size uint64) *BadRange {
		if byFile[file] == nil {
			byFile[file] = &BadRange{Offset: run.off}
		}
		r := byFile[file]
		r.Bytes = max(r.Bytes, min(run.end, size)-run.off)
		return r
	}
	v.mu.RLock()
	t, showing := &v.table, map[*layer]bool{}
	if l := t.layers[run.id]; l != nil {
		l.eachShowing(run, func(l *layer) {
			if l.isVisible() {
				showing[l] = true
			}
			if l.file != nil && l.file.size > run.off {
				of(l.file.id, l.file.size).Live = true
			}
		})
	} else if x := t.object(run.id); x != nil && x.AnyAllocated(run.off, run.end) {
		of(run.id, t.inodes[run.id].size).Live = true
	}
	snaps := t.snaps
	if len(showing) == 0 {
		snaps = nil
	}
	for _, s := range snaps {
		if showing[s.of] && s.size > run.off {
			r := of(s.file, s.size)
			r.Path, r.Snapshots = s.path, append(r.Snapshots, s.name)
		}
	}
	for _, s := range snaps {
		if r := byFile[s.file]; r != nil && !showing[s.of] && v.hasIntact(s.of, run) {
			r.IntactIn = s.name
		}
	}
	v.mu.RUnlock()
	for file, r := range byFile {
		r.Path = cmp.Or(v.Path(file), r.Path)
		ranges = append(ranges, *r)
	}
	slices.SortFunc(ranges, func(a, b BadRange) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), slices.Compare(a.Snapshots, b.Snapshots))
	})
	return ranges
}

// eachShowing calls do for this layer and those above it, as far as they show a part of the run.
func (l *layer) eachShowing(run badRun, do func(*layer)) {
	if !slices.ContainsFunc(l.parts(nil, run.off, run.end), func(p part) bool { return p.of != nil && p.id == run.id }) {
		return
	}
	do(l)
	for _, above := range l.above {
		above.eachShowing(run, do)
	}
}

// hasIntact reports whether a layer shows data at the place of a run, of which none is known to be bad.
func (v *Volume) hasIntact(l *layer, run badRun) (has bool) {
	for _, p := range l.parts(nil, run.off, run.end) {
		for off := p.off; p.of != nil && off < p.end; off += disk.BlockBytes {
			if has = true; v.objects.IsBad(p.id, off) {
				return false
			}
		}
	}
	return has
}
