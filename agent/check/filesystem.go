package check

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"

	"trinas/agent/internal/filesystem"
	"trinas/agent/internal/thin"
	"trinas/agent/mounts"
	"trinas/replica"
	"trinas/replica/disk"
)

// machine is h as package filesystem reaches it.
func (h Host) machine() filesystem.Machine { return filesystem.Machine{Root: h.Root, Run: h.Run} }

func (h Host) mountOf(path string) (mounts.Mount, bool) { return h.machine().MountOf(path) }

// Free space and inodes below which the node counts as full (replica's reserves), and below which it is time to act.
const (
	spaceError  = 256 << 20
	filesError  = 16384
	spaceRatio  = 20 // warn under a twentieth
	holeTestLen = 64 << 10
)

func checkFileSystem(ctx context.Context, s Subject, h Host) []Finding {
	var out []Finding
	if dir, separate := h.logDir(s); separate { // the log may have grown to its limit there already
		out = append(dataDir().checkDirectory(s.Config.DataDir, 0, h), dataDir().checkDirectory(dir, 0, h)...)
	} else {
		m, _ := h.measure(s) // checkDirectory reports a remote file system
		out = dataDir().checkDirectory(s.Config.DataDir, uint64(s.limitsOn(m).LogBytes), h)
	}
	return append(out, checkZFS(ctx, s, h)...)
}

// logDir is the log's directory. separate: it is on another file system than the data directory.
func (h Host) logDir(s Subject) (dir string, separate bool) {
	dir = filepath.Join(s.Config.DataDir, replica.LogDir)
	data, _ := h.mountOf(s.Config.DataDir)
	log, _ := h.mountOf(dir)
	return dir, log.Dir != data.Dir
}

// place has the words for the data directory or for a named pool.
type place struct {
	replicas string // those that it holds
	useLocal string // the advice for an unsuitable file system
}

func dataDir() place {
	return place{replicas: "this node's replicas", useLocal: "put data_dir on a local ext4, XFS, ZFS or btrfs"}
}

// checkDirectory looks at the file system of path, where the log may still grow by logLimit bytes.
func (p place) checkDirectory(path string, logLimit uint64, h Host) []Finding {
	m, ok := h.mountOf(path)
	switch {
	case ok && filesystem.Remote(m.Type):
		return []Finding{fileSystemCheck.error(fmt.Sprintf("%s is on %s: a replica must be on a disk of this node", path, m.Type), p.useLocal)}
	case ok && (m.Type == "tmpfs" || m.Type == "ramfs"):
		return []Finding{fileSystemCheck.error(fmt.Sprintf("%s is in memory (%s): a reboot loses it", path, m.Type), p.useLocal)}
	case ok && m.Type == "overlay":
		return []Finding{fileSystemCheck.error(fmt.Sprintf("%s is on an overlay, which does not keep files sparse and slows down the log", path), p.useLocal)}
	}
	dir, err := existing(path)
	if err != nil {
		return []Finding{fileSystemCheck.error(fmt.Sprintf("%s cannot be read: %v", dir, err), diskRemedy(err))}
	}
	thinPools := thin.NewWatcher(h.Root, thin.Query)
	out := []Finding{p.checkHoles(dir, m.Type), p.checkSpace(thinPools.Over(disk.OS(dir)), m, logLimit)}
	if slices.Contains(m.Options, "ro") {
		out = append(out, fileSystemCheck.error(m.Dir+" is mounted read-only",
			"see the kernel's log (dmesg) for why, then mount it for writing"))
	}
	return slices.Concat(out, judgeThinPools(thinPools.Verdicts()), h.checkDiscards(dir), h.checkRootReserve(dir, m))
}

func judgeThinPools(verdicts []thin.Verdict) (out []Finding) {
	for _, v := range verdicts {
		switch v.State {
		case thin.OK:
			out = append(out, fileSystemCheck.ok("%s", v.Text))
		case thin.Full:
			out = append(out, fileSystemCheck.error(v.Text, v.Do))
		default:
			out = append(out, fileSystemCheck.warning(v.Text, v.Do))
		}
	}
	return out
}

func (h Host) checkDiscards(dir string) []Finding {
	stack, _ := thin.Find(h.Root, dir) // checkSpace reports a directory that cannot be read
	if advice := stack.DiscardAdvice(); advice != "" {
		return []Finding{fileSystemCheck.warning(stack.Dir+" is on a thin LV without discards, so deleting data frees no space in the thin pool", advice)}
	}
	return nil
}

// checkRootReserve looks for blocks that ext4 reserves for root. The host's root file system needs those.
func (h Host) checkRootReserve(dir string, m mounts.Mount) []Finding {
	var st syscall.Statfs_t
	if root, _ := h.mountOf("/"); m.Type != "ext4" || m.Source == root.Source || syscall.Statfs(dir, &st) != nil {
		return nil
	}
	return judgeRootReserve(m, (st.Bfree-st.Bavail)*uint64(st.Bsize))
}

func judgeRootReserve(m mounts.Mount, reservedBytes uint64) []Finding {
	if reservedBytes < 1<<30 { // not worth a warning
		return nil
	}
	return []Finding{fileSystemCheck.warning(fmt.Sprintf("%s reserves %s for root, which replicas cannot use", m.Dir, gib(reservedBytes)),
		"tune2fs -m 0 "+m.Source)}
}

func gib(bytes uint64) string { return fmt.Sprintf("%.1f GiB", float64(bytes)/(1<<30)) }

// checkHoles makes a hole, as volumes do for zeros.
func (p place) checkHoles(dir, fsType string) Finding {
	err := func() error {
		f, remove, err := scratchFile(dir)
		if err != nil {
			return err
		}
		defer remove()
		b := bytes.Repeat([]byte{0xa5}, holeTestLen)
		if _, err := f.WriteAt(b, 0); err != nil {
			return err
		}
		if err := f.PunchHole(0, holeTestLen); err != nil {
			return err
		}
		if _, err := f.ReadAt(b, 0); err != nil {
			return err
		}
		if len(bytes.Trim(b, "\x00")) != 0 {
			return errors.New("a hole does not read as zeros")
		}
		return nil
	}()
	switch {
	case errors.Is(err, syscall.EOPNOTSUPP):
		return fileSystemCheck.error(fmt.Sprintf("%s (%s) cannot punch holes: the space of discarded and zeroed data would never be reclaimed", dir, fsType),
			p.useLocal)
	case err != nil:
		return fileSystemCheck.error(fmt.Sprintf("%s cannot be written to: %v", dir, err), diskRemedy(err))
	}
	return fileSystemCheck.ok("%s is on %s, which can punch holes", dir, orUnknown(fsType))
}

func (p place) checkSpace(dir disk.FS, m mounts.Mount, logLimit uint64) Finding {
	s, err := dir.Space()
	if err != nil {
		return fileSystemCheck.error("free space cannot be read: "+err.Error(), diskRemedy(err))
	}
	f := p.judgeSpace(dir.Path("."), s, logLimit)
	if s.LimitedBy != "" {
		f.Text += ", limited by " + s.LimitedBy
	}
	if m.Type == "zfs" && f.Level > OK { // whose pool others fill as well
		f.Do += fmt.Sprintf("; zfs set reservation=SIZE %s reserves space against other users of the pool", m.Source)
	}
	return f
}

func (p place) judgeSpace(dir string, s disk.Space, logLimit uint64) Finding {
	f := fileSystemCheck.ok("%s of %s are free in %s", gib(s.FreeBytes), gib(s.TotalBytes), dir)
	switch {
	case s.FreeBytes < spaceError && s.LimitedBy != "":
		f.Level, f.Do = Error, fmt.Sprintf("enlarge %s, or free space in it: until then %s accept no new data", s.LimitedBy, p.replicas)
	case s.FreeBytes < spaceError:
		f.Level = Error
		f.Do = fmt.Sprintf("free %d MiB there: until then %s accept no new data, and volumes have one copy less", (spaceError-s.FreeBytes+1<<20-1)>>20, p.replicas)
	case s.FreeFiles < min(filesError, s.TotalFiles/16):
		f.Level, f.Text = Error, fmt.Sprintf("%d of %d inodes are free in %s", s.FreeFiles, s.TotalFiles, dir)
		f.Do = "remove files on that file system (df -i): until then " + p.replicas + " cannot create files"
	case s.FreeBytes < s.TotalBytes/spaceRatio, s.FreeBytes < logLimit:
		f.Level, f.Do = Warning, "free some space: replicas on a full disk accept no new data"
		if logLimit > 0 {
			f.Do += ", and the log alone may take " + gib(logLimit) + " (log.limit)"
		}
	}
	return f
}

func orUnknown(text string) string {
	if text == "" {
		return "an unknown file system"
	}
	return text
}
