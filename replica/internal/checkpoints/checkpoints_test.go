package checkpoints

import "testing"

// fakeLog has one entry per GiB.
type fakeLog struct {
	last, checkpoint, dropped uint64
	behind, resyncing         bool // another member
}

func (l *fakeLog) LastOutside(bytes int64) uint64 { return l.last - min(l.last, uint64(bytes>>30)) }
func (l *fakeLog) IsResyncSource() bool           { return l.resyncing }
func (l *fakeLog) MayBeNeeded(uint64) bool        { return l.behind }
func (l *fakeLog) Compact() bool                  { return l.CompactTo(l.last) }

func (l *fakeLog) CompactTo(index uint64) bool {
	l.dropped = min(index, l.checkpoint)
	return index <= l.checkpoint
}

// How much of 20 GiB a group keeps under a limit of 16 GiB.
func TestCompact(t *testing.T) {
	for name, c := range map[string]struct {
		log                                fakeLog
		full, blocksSpace, needsCheckpoint bool
		keeps                              uint64
	}{
		"all members are up to date": {log: fakeLog{checkpoint: 20}, keeps: 1},
		"a member is behind":         {log: fakeLog{checkpoint: 20, behind: true}, keeps: 8},
		"a member resyncs":           {log: fakeLog{checkpoint: 20, resyncing: true}, keeps: 16},
		"the checkpoint is old":      {log: fakeLog{checkpoint: 5}, needsCheckpoint: true, keeps: 15},
		"short of space":             {log: fakeLog{checkpoint: 20, behind: true}, blocksSpace: true, keeps: 0},
		"short of space in a resync": {log: fakeLog{checkpoint: 20, resyncing: true}, blocksSpace: true, keeps: 16},
		"full in a resync":           {log: fakeLog{checkpoint: 20, resyncing: true}, blocksSpace: true, full: true, keeps: 0},
	} {
		c.log.last = 20
		done := compact(&c.log, 16<<30, c.full, c.blocksSpace)
		if kept := c.log.last - c.log.dropped; kept != c.keeps || done == c.needsCheckpoint {
			t.Errorf("%s: it keeps %d GiB, want %d; needs a checkpoint: %t", name, kept, c.keeps, !done)
		}
	}
}
