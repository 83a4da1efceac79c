package check

import (
	"context"
	"fmt"
	"strings"

	"trinas/agent/internal/filesystem"
	"trinas/agent/internal/sizing"
)

// zfsRecordBytes is the largest record size that suits guests' small writes: each rewrites a whole record.
const zfsRecordBytes = 16 << 10

// checkZFS reads the properties of the datasets under the data directory and the log. trinas-filesystems(7) has the reasons.
func checkZFS(ctx context.Context, s Subject, h Host) []Finding {
	logDir, separate := h.logDir(s)
	dirs, logBytes := []string{s.Config.DataDir}, sizing.LogReservation(s.Config.Log)
	if separate {
		dirs = append(dirs, logDir)
	}
	var out []Finding
	for _, dir := range dirs {
		m, ok := h.mountOf(dir)
		if !ok || m.Type != "zfs" {
			continue
		}
		p, err := h.machine().Properties(ctx, m.Source)
		if err != nil {
			out = append(out, unreadProperties(err))
			continue
		}
		found := judgeDurability(m.Source, p)
		switch {
		case s.isWitness():
		case dir == logDir:
			found = append(append(found, judgeOverhead(m.Source, p)...), judgeLogDataset(m.Source, p, logBytes)...)
		case m.Dir == "/": // its properties are not for trinas to choose
			pool, _, _ := strings.Cut(m.Source, "/")
			found = append(found, zfsCheck.warning(fmt.Sprintf("%s is on the root dataset %s, whose record size and snapshots do not suit guests' disks", dir, m.Source),
				"trinas prepare "+pool+", and then the step that it names"))
		default:
			found = append(append(found, judgeOverhead(m.Source, p)...), judgeDataDataset(m.Source, p)...)
			found = append(found, h.judgeSharedSpace(m.Source, p)...)
			if !separate {
				found = append(found, zfsCheck.warning(fmt.Sprintf("the log shares dataset %s with the volumes, so a full pool stops it too", m.Source),
					fmt.Sprintf("zfs create -o recordsize=128K -o reservation=%s -o mountpoint=%s %s/log, %s", mebibytes(logBytes), logDir, m.Source, moveAdvice)))
			}
		}
		out = append(out, orSuitable(m.Source, found)...)
	}
	return out
}

func unreadProperties(err error) Finding {
	return zfsCheck.warning("the dataset's properties cannot be read: "+err.Error(), "run this as root, with zfsutils-linux installed")
}

func orSuitable(dataset string, found []Finding) []Finding {
	if len(found) == 0 {
		return []Finding{zfsCheck.ok("dataset %s has suitable properties", dataset)}
	}
	return found
}

const moveAdvice = "while the agent is stopped and that directory is moved aside (man trinas-filesystems has the steps)"

func mebibytes(n uint64) string { return fmt.Sprintf("%dM", (n+1<<20-1)>>20) }

func judgeDurability(dataset string, p filesystem.Properties) []Finding {
	if p["sync"] != "disabled" {
		return nil
	}
	return []Finding{zfsCheck.error(fmt.Sprintf("dataset %s has sync=disabled: a power failure loses acknowledged writes", dataset),
		"zfs set sync=standard "+dataset)}
}

// judgeOverhead finds what costs space or writes on any dataset.
func judgeOverhead(dataset string, p filesystem.Properties) (out []Finding) {
	if p["sync"] == "always" {
		out = append(out, zfsCheck.warning(fmt.Sprintf("dataset %s has sync=always, which syncs again what the log has synced", dataset),
			"zfs set sync=standard "+dataset))
	}
	if p["direct"] == "always" { // the agent itself writes nothing with O_DIRECT on ZFS
		out = append(out, zfsCheck.warning(fmt.Sprintf("dataset %s has direct=always, which bypasses the pool's log device", dataset),
			"zfs set direct=disabled "+dataset))
	}
	if held := p.Bytes("usedbysnapshots"); held > 0 {
		out = append(out, zfsCheck.warning(fmt.Sprintf("ZFS snapshots of dataset %s hold %s: with them overwrites take space, and deletions free none", dataset, mebibytes(held)),
			fmt.Sprintf("exclude it from automatic snapshots, and zfs destroy those that zfs list -t snapshot %s shows", dataset)))
	}
	return out
}

func judgeDataDataset(dataset string, p filesystem.Properties) (out []Finding) {
	if size := p.Bytes("recordsize"); size > zfsRecordBytes {
		out = append(out, zfsCheck.warning(fmt.Sprintf("dataset %s has recordsize=%dK, all of which each write of 4 KiB rewrites", dataset, size>>10),
			fmt.Sprintf("zfs set recordsize=16K %s; existing images keep theirs until trinas node move-data or trinas pool move copies them", dataset)))
	}
	if p["compression"] == "off" {
		out = append(out, zfsCheck.warning(fmt.Sprintf("dataset %s has compression=off, so a partly used record takes its whole size", dataset),
			"zfs set compression=on "+dataset))
	}
	return out
}

// judgeSharedSpace finds a dataset that competes with the host's root for the space of its pool.
func (h Host) judgeSharedSpace(dataset string, p filesystem.Properties) []Finding {
	pool, _, _ := strings.Cut(dataset, "/")
	limit, reserved := max(p.Bytes("quota"), p.Bytes("refquota")), max(p.Bytes("reservation"), p.Bytes("refreservation"))
	if root, _ := h.mountOf("/"); root.Type != "zfs" || !strings.HasPrefix(root.Source, pool+"/") || limit > 0 && reserved > 0 {
		return nil
	}
	size := mebibytes(p.Bytes("used") + p.Bytes("available")/5*4)
	return []Finding{zfsCheck.warning(fmt.Sprintf("dataset %s lacks a quota or a reservation, so the guests and the host's root can take each other's space", dataset),
		fmt.Sprintf("zfs set quota=%s reservation=%[1]s %s", size, dataset))}
}

func judgeLogDataset(dataset string, p filesystem.Properties, limitBytes uint64) []Finding {
	if max(p.Bytes("reservation"), p.Bytes("refreservation")) >= limitBytes {
		return nil
	}
	return []Finding{zfsCheck.warning(fmt.Sprintf("the log's dataset %s has less than %s reserved (see log.limit), so a full pool stops it", dataset, mebibytes(limitBytes)),
		fmt.Sprintf("zfs set reservation=%s %s", mebibytes(limitBytes), dataset))}
}
