package filesystem

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Properties are those of a ZFS dataset by name, as zfs get -p prints them. One that this version of ZFS lacks is missing.
type Properties map[string]string

// Bytes is a property that is a size; 0 if it is not set.
func (p Properties) Bytes(name string) uint64 {
	n, _ := strconv.ParseUint(p[name], 10, 64) // "none" and "-" mean 0
	return n
}

// Properties asks the zfs program, which needs /dev/zfs. It asks for all, because one unknown name fails the whole command.
func (h Machine) Properties(ctx context.Context, dataset string) (Properties, error) {
	out, err := h.Run(ctx, "zfs", "get", "-Hp", "-o", "property,value", "all", dataset)
	if err != nil {
		return nil, err
	}
	all := Properties{}
	for line := range strings.Lines(string(out)) {
		if name, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), "\t"); ok {
			all[name] = value
		}
	}
	return all, nil
}

// syncTimeout bounds SyncDisabled.
const syncTimeout = 3 * time.Second

// SyncDisabled reports whether dir, or a directory directly in it such as log/, is on a ZFS dataset with sync=disabled, and names that
// dataset. It returns within 3 s, and reports false if it cannot tell. On other file systems it only reads the mount table.
func SyncDisabled(dir string) (dataset string, disabled bool) {
	ctx, cancel := context.WithTimeout(context.Background(), syncTimeout)
	defer cancel()
	found := make(chan string, 1) // a search that hangs in the kernel is left behind
	go func() { found <- This().unsyncedDataset(ctx, dir) }()
	select {
	case dataset = <-found:
	case <-ctx.Done():
	}
	return dataset, dataset != ""
}

func (h Machine) unsyncedDataset(ctx context.Context, dir string) string {
	if m, ok := h.MountOf(dir); !ok || Remote(m.Type) || m.Type == "zfs" && h.suspended(m.Source) {
		return ""
	}
	dirs := []string{dir}
	entries, _ := os.ReadDir(dir) // if it cannot be read, dir alone is examined
	for _, e := range entries {
		if !e.Type().IsRegular() {
			dirs = append(dirs, filepath.Join(dir, e.Name()))
		}
	}
	seen := map[string]bool{}
	for _, dir := range dirs {
		m, ok := h.MountOf(dir)
		if !ok || m.Type != "zfs" || seen[m.Source] || h.suspended(m.Source) {
			continue
		}
		seen[m.Source] = true
		if h.ignoresSync(ctx, m.Source, dir) {
			return m.Source
		}
	}
	return ""
}

// ignoresSync works inside the agent's unit, which has no /dev/zfs. ZFS counts each sync of a dataset, unless sync=disabled makes it
// return early (OpenZFS, zil_commit). So this syncs dir, and sees whether the count has grown. ZFS before 2.2 has no such count.
func (h Machine) ignoresSync(ctx context.Context, dataset, dir string) bool {
	names, _ := filepath.Glob(filepath.Join(h.poolStatistics(dataset), "objset-*")) // pools' names have no special characters
	for _, name := range names {
		if before, ok := commitCount(name, dataset); ok {
			if h.syncDir(dir) != nil {
				return false
			}
			after, ok := commitCount(name, dataset)
			return ok && after == before
		}
	}
	properties, err := h.Properties(ctx, dataset)
	return err == nil && properties["sync"] == "disabled"
}

func (h Machine) poolStatistics(dataset string) string {
	pool, _, _ := strings.Cut(dataset, "/")
	return filepath.Join(h.Root, "proc/spl/kstat/zfs", pool)
}

// suspended reports whether the dataset's pool has lost its disks. Every sync would block then, and hold a thread.
func (h Machine) suspended(dataset string) bool {
	state, _ := os.ReadFile(filepath.Join(h.poolStatistics(dataset), "state"))
	return strings.TrimSpace(string(state)) == "SUSPENDED"
}

// commitCount reads a file of statistics, whose lines are "name type value". ok: it is the dataset's, and has the count.
func commitCount(file, dataset string) (count string, ok bool) {
	raw, _ := os.ReadFile(file) // datasets come and go
	for line := range strings.Lines(string(raw)) {
		switch f := strings.Fields(line); {
		case len(f) < 3:
		case f[0] == "dataset_name":
			ok = strings.Join(f[2:], " ") == dataset
		case f[0] == "zil_commit_count":
			count = f[2]
		}
	}
	return count, ok && count != ""
}

func (h Machine) syncDir(dir string) error {
	if h.onSync != nil {
		h.onSync(dir)
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
