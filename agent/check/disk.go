package check

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/filesystem"
	"trinas/replica/disk"
)

// The test of the disk: so many synced writes of 4 KiB, or so long.
const (
	syncRounds  = 200
	syncTime    = time.Second
	syncWarning = 5 * time.Millisecond // of the median: every write of a guest waits for one on two nodes
	syncFile    = 1 << 20
)

// checkDisk measures a synced write as the log makes it: 4 KiB over preallocated blocks.
func checkDisk(ctx context.Context, s Subject, h Host) []Finding {
	path := s.Config.DataDir
	if dir, separate := h.logDir(s); separate {
		path = dir
	}
	if m, ok := h.mountOf(path); ok && filesystem.Remote(m.Type) {
		return nil // the file system's check says enough, and a write there may never return
	}
	most := syncWarning
	if s.isWitness() {
		most = witnessSync
	}
	dir, err := existing(path)
	var times []time.Duration
	if err == nil {
		times, err = measureSync(ctx, dir)
	}
	if err != nil {
		return []Finding{diskCheck.error(fmt.Sprintf("synced writes in %s fail: %v", dir, err), diskRemedy(err))}
	}
	return []Finding{judgeSync(dir, times, most)}
}

func diskRemedy(err error) string {
	if errors.Is(err, fs.ErrPermission) {
		return "run this as root"
	}
	return "see the kernel's log (dmesg), free space, and how the file system is mounted"
}

// existing is dir, or the nearest directory above it that is there.
func existing(dir string) (string, error) {
	for {
		info, err := os.Stat(dir)
		if err == nil && !info.IsDir() {
			return dir, fmt.Errorf("%s is no directory", dir)
		}
		if !errors.Is(err, fs.ErrNotExist) || dir == "/" {
			return dir, err
		}
		dir = filepath.Dir(dir)
	}
}

// measureSync returns the times of synced writes, sorted; at least one.
func measureSync(ctx context.Context, dir string) ([]time.Duration, error) {
	f, remove, err := scratchFile(dir)
	if err != nil {
		return nil, err
	}
	defer remove()
	if err := f.Preallocate(syncFile); err != nil {
		return nil, err
	}
	block := disk.AlignedBytes(disk.BlockBytes)
	for i := range block {
		block[i] = byte(i*7 + 1) // a disk that saves space on zeros would look quick
	}
	var times []time.Duration
	for began := time.Now(); len(times) < syncRounds && (len(times) == 0 || time.Since(began) < syncTime && ctx.Err() == nil); {
		start := time.Now()
		if err := f.WriteSync(block, int64(len(times))*disk.BlockBytes%syncFile); err != nil {
			return nil, err
		}
		times = append(times, time.Since(start))
	}
	slices.Sort(times)
	return times, nil
}

// Scratch files are named scratchPrefix, process id and time. One that is older than scratchLife was left by a check that was killed.
const (
	scratchPrefix = ".trinas-check-"
	scratchLife   = time.Minute
)

// scratchFile creates a file that keeps its name until remove is called, because ZFS does not sync a file that has none.
func scratchFile(dir string) (f disk.File, remove func(), err error) {
	fsys := disk.OS(dir)
	names, _ := fsys.List(".") // Open reports what is wrong with it
	for _, name := range names {
		if !strings.HasPrefix(name, scratchPrefix) {
			continue
		}
		if info, err := os.Lstat(fsys.Path(name)); err == nil && time.Since(info.ModTime()) > scratchLife {
			_ = fsys.Remove(name) // another check may have been quicker
		}
	}
	name := fmt.Sprintf("%s%d-%d", scratchPrefix, os.Getpid(), time.Now().UnixNano())
	if f, err = fsys.Open(name, disk.Create); err != nil {
		return nil, nil, err
	}
	return f, func() {
		_ = errors.Join(f.Close(), fsys.Remove(name)) // else the next check removes it
	}, nil
}

func judgeSync(dir string, sorted []time.Duration, most time.Duration) Finding {
	median, slow := sorted[len(sorted)/2], sorted[len(sorted)*99/100]
	f := diskCheck.ok("a synced write of 4 KiB in %s takes %s (median of %d; 1 of 100 over %s)", dir,
		median.Round(10*time.Microsecond), len(sorted), slow.Round(10*time.Microsecond))
	if median > most {
		f.Level = Warning
		f.Do = "use an SSD that keeps its cache when the power fails (data centre models; consumer SSDs are slow here, or lie), or a " +
			"controller with a battery; on ZFS a log device"
	}
	return f
}
