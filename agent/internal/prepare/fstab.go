package prepare

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"trinas/agent/mounts"
	"trinas/replica/disk"
)

// fstabEntry is a line of fstab(5).
type fstabEntry struct {
	source, dir, fsType string
	options             []string
}

func (e fstabEntry) String() string {
	return fmt.Sprintf("%s %s %s %s 0 2", e.source, e.dir, e.fsType, strings.Join(e.options, ","))
}

// lacks returns those of the options that e does not have. The admin's own timeout counts as ours.
func (e fstabEntry) lacks(options []string) []string {
	return slices.DeleteFunc(slices.Clone(options), func(o string) bool {
		return slices.Contains(e.options, o) || isDeviceTimeout(o) && slices.ContainsFunc(e.options, isDeviceTimeout)
	})
}

func parseEntry(line string) (e fstabEntry, ok bool) {
	f := strings.Fields(line)
	if len(f) < 2 || strings.HasPrefix(f[0], "#") {
		return e, false
	}
	e = fstabEntry{source: strings.ReplaceAll(mounts.Unescape(f[0]), `"`, ""), dir: filepath.Clean(mounts.Unescape(f[1]))}
	if len(f) > 3 {
		e.fsType, e.options = f[2], strings.Split(f[3], ",")
	}
	return e, true
}

// withEntry returns an fstab in which want is the only entry for dir, and describes the changes. With nil, it has
// none. The other entries for dir become comments. One for the same device passes its options on.
func withEntry(fstab, dir string, want *fstabEntry, isThis func(source string) bool) (result string, changes []string, err error) {
	for line := range strings.Lines(fstab) {
		switch e, ok := parseEntry(line); {
		case !ok:
		case e.dir != dir && isThis(e.source):
			return "", nil, fmt.Errorf("/etc/fstab mounts %s at %s: remove that line, or name another directory with --dir", e.source, e.dir)
		case e.dir == dir:
			if want != nil && isThis(e.source) && e.fsType == want.fsType {
				missing := e.lacks(want.options)
				if len(missing) == 0 && e.source == want.source {
					want = nil
					break
				}
				want = &fstabEntry{want.source, dir, want.fsType, append(e.options, missing...)}
			}
			changes, line = append(changes, fmt.Sprintf("comment out the line of %s", e.source)), "# "+line
		}
		result += strings.TrimSuffix(line, "\n") + "\n"
	}
	if want != nil {
		changes, result = append(changes, "add "+want.String()), result+want.String()+"\n"
	}
	return result, changes, nil
}

// editFstab adds the steps that apply withEntry.
func (p *planner) editFstab(want *fstabEntry, isThis func(source string) bool) error {
	path := filepath.Join(p.host.Machine.Root, "etc/fstab")
	edit := func() (string, []string, error) {
		old, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", nil, err
		}
		return withEntry(string(old), p.Dir, want, isThis)
	}
	_, changes, err := edit()
	if len(changes) > 0 {
		p.Steps = append(p.Steps, Step{Text: "in /etc/fstab, " + strings.Join(changes, ", and "), do: func(context.Context) error {
			content, _, err := edit() // the admin may have changed the file since the plan
			if err != nil {
				return err
			}
			return replaceFile(path, content)
		}})
	}
	// systemd creates this directory again at each reload.
	if units, err := os.Stat(filepath.Join(p.host.Machine.Root, "run/systemd/generator")); err == nil {
		if file, err := os.Stat(path); len(changes) > 0 || err == nil && file.ModTime().After(units.ModTime()) {
			p.add("systemctl", "daemon-reload")
		}
	}
	return err
}

// replaceFile keeps a file's permissions and a link to it. A power cut leaves the old or the new content.
func replaceFile(path, content string) error {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	mode := fs.FileMode(0o644)
	if info, err := os.Stat(path); err == nil {
		mode = info.Mode()
	}
	f, err := os.OpenFile(path+".trinas-new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(content)
	if err := errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return disk.OS(filepath.Dir(path)).SyncDir(".")
}
