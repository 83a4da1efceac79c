package rescue

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// maxReplayBytes is how much of the log is in memory at once during replay.
const maxReplayBytes = 4 << 20

// replay applies the log's entries after the checkpoint: all, or those that are known to be
// committed and those that the node may have applied. It applied entries before it saved that they
// were committed, and what they have overwritten or freed cannot be shown any more. found is the
// volume's directory without the overlay.
//
// The log's commit index may lag behind the checkpoint too, and a checkpoint only ever holds
// committed entries: what is known to be committed is the larger.
func (v *Volume) replay(g *wal.Group, found disk.FS, uncommitted bool) error {
	last, err := g.LastIndex()
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	if err := group.Reclaim(v.replica, g); err != nil {
		return fmt.Errorf("%w (--without-log shows the checkpoint, at %d)", err, v.Checkpoint)
	}
	v.Last = max(last, v.Checkpoint)
	v.Committed = max(min(g.HardState().GetCommit(), last), v.Checkpoint)
	apply := v.apply
	if v.Salvage != nil {
		v.Committed = max(v.Committed, v.Salvage.knownApplied)
		apply = func(e volume.Entry, term uint64) error {
			if err := v.replica.RestoreIndirect(e, found); err != nil {
				return err
			}
			return v.apply(e, term)
		}
	}
	end := v.Committed
	if uncommitted {
		end = v.Last
	}
	for { // each round may give files other objects, in which later entries have left traces
		if err := v.eachEntry(g, end, apply); err != nil {
			return err
		}
		v.mayLackBlocks = false
		err := v.eachEntry(g, v.Last, func(e volume.Entry, _ uint64) error {
			switch volume.PeekKind(e.Data) {
			case volume.Remove, volume.Rename, volume.SetAttr, volume.Create: // each may remove or truncate a file
				v.mayLackBlocks = true
			}
			traced, err := v.replica.MayHaveApplied(e, found)
			if traced {
				end = e.Index
			}
			return err
		})
		if err != nil || end == v.Applied {
			return err
		}
	}
}

// eachEntry calls do for the entries after Applied, up to end. A change of the Raft group's
// members means nothing to a reader, and has no data.
func (v *Volume) eachEntry(g *wal.Group, end uint64, do func(e volume.Entry, term uint64) error) error {
	for next := v.Applied + 1; next <= end; {
		entries, err := g.Entries(next, end+1, maxReplayBytes)
		if err != nil {
			return fmt.Errorf("read entry %d of the log: %w (--without-log shows the checkpoint, at %d)", next, err, v.Checkpoint)
		}
		for _, e := range entries {
			entry := volume.Entry{Index: e.GetIndex()}
			if e.GetType() == raftpb.EntryNormal {
				entry.Data = e.GetData()
			}
			if err := do(entry, e.GetTerm()); err != nil {
				return fmt.Errorf("replay entry %d of the log: %w", entry.Index, err)
			}
		}
		next += uint64(len(entries))
	}
	return nil
}

func (v *Volume) apply(e volume.Entry, term uint64) error {
	_, err := v.replica.Apply(e.Index, term, e.Data)
	v.Applied = e.Index
	return err
}
