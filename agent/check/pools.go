package check

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"trinas/agent/internal/filesystem"
	"trinas/replica"
	"trinas/replica/disk"
)

// poolSyncWarning is the median of synced writes from which a named pool counts as slow. A hard disk stays
// well below it. The log is on another disk, so guests' small writes do not wait for these.
const poolSyncWarning = 100 * time.Millisecond

// poolProbes has a probe for each named pool, so that one that hangs hides nothing about the others.
func poolProbes(s Subject) (all []probe) {
	if s.Member == nil {
		return nil
	}
	for _, p := range s.Member.Pools {
		all = append(all, probe{fileSystemCheck, func(ctx context.Context, s Subject, h Host) []Finding {
			found := make(chan []Finding, 1) // a check that hangs in the kernel is left behind
			go func() { found <- checkPool(ctx, s, h, p) }()
			select {
			case all := <-found:
				return inPool(p.Name, all...)
			case <-ctx.Done():
				return inPool(p.Name, diskCheck.error(fmt.Sprintf("%s did not answer within %s", p.Path, probeTimeout),
					"see the kernel's log (dmesg), and trinas load for a disk that is saturated"))
			}
		}})
	}
	return all
}

// inPool marks findings as those of a named pool.
func inPool(pool string, found ...Finding) []Finding {
	for i := range found {
		found[i].Text = fmt.Sprintf("pool %s: %s", pool, found[i].Text)
	}
	return found
}

// checkPool writes only into the pool's subdirectory, and so never into the mount point of a missing disk.
func checkPool(ctx context.Context, s Subject, h Host, p replica.PoolPlace) []Finding {
	repair := "repair or mount its disk; if that is lost, mount an empty one and run trinas pool rebuild " + p.Name
	if cause := s.whyUnavailable(p.Name); cause != "" { // it may hang
		return []Finding{fileSystemCheck.error("it is unavailable: "+cause, repair)}
	}
	words := place{replicas: "the pool's replicas", useLocal: "move its volumes to a pool on a local ext4, XFS, ZFS or btrfs (trinas volume set VOLUME --pool POOL)"}
	m, mounted := h.mountOf(p.Path)
	if mounted && filesystem.Remote(m.Type) {
		return words.checkDirectory(p.Path, 0, h) // that does not touch it
	}
	if err := filesystem.LookForPool(disk.OS(p.Path), p.Dir, probeTimeout); err != nil {
		if errors.Is(err, fs.ErrPermission) {
			repair = diskRemedy(err)
		}
		return []Finding{fileSystemCheck.error(err.Error(), repair)}
	}
	dir := filepath.Join(p.Path, p.Dir)
	out := words.checkDirectory(dir, 0, h)
	if data, _ := h.mountOf(s.Config.DataDir); mounted && data.Dir == m.Dir {
		out = append(out, fileSystemCheck.warning(fmt.Sprintf("it shares the file system %s with the data directory, so each can fill the other", m.Dir), words.useLocal))
	}
	if m.Type == "zfs" {
		out = append(out, checkPoolDataset(ctx, h, m.Source)...)
	}
	times, err := measureSync(ctx, dir)
	if err != nil {
		return append(out, diskCheck.error(fmt.Sprintf("synced writes in %s fail: %v", p.Path, err), diskRemedy(err)))
	}
	return append(out, judgePoolSync(p.Path, times))
}

// whyUnavailable returns the agent's reason for not using a pool, or "".
func (s Subject) whyUnavailable(pool string) string {
	for _, n := range s.Nodes {
		if p, has := n.Pool(pool); has && n.ID == s.Member.ID {
			return p.Unavailable
		}
	}
	return ""
}

func checkPoolDataset(ctx context.Context, h Host, dataset string) []Finding {
	p, err := h.machine().Properties(ctx, dataset)
	if err != nil {
		return []Finding{unreadProperties(err)}
	}
	return orSuitable(dataset, slices.Concat(judgeDurability(dataset, p), judgeOverhead(dataset, p), judgeDataDataset(dataset, p),
		h.judgeSharedSpace(dataset, p)))
}

func judgePoolSync(dir string, sorted []time.Duration) Finding {
	f := judgeSync(dir, sorted, poolSyncWarning)
	if f.Level == Warning {
		f.Do = "that is slow even for a hard disk: see whether it is saturated (trinas load), failing (smartctl), or uses shingled recording (SMR)"
	}
	return f
}
