package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"trinas/agent/config"
)

// maxOutputBytes bounds what is read from a program.
const maxOutputBytes = 32 << 20

// units are the systemd units whose state and journal the report has. The units for alerts and restore
// tests are not among them: they log what other programs print, and lines of guests' configurations.
func units() []string {
	return []string{"trinas.service", "trinas.socket", "trinas-data.service", "trinas-pve.service", "trinas-unmount.service",
		"trinas-startup.service", "trinas-shutdown.service", "trinas-announce.service"}
}

// HostSources returns the files that the command reads on its own node, without the agent.
func HostSources(configFile string) []Source {
	sources := append(machineSources(),
		Source{Name: "config-file.txt", Read: func(ctx context.Context) (string, error) {
			s, err := readSettings(ctx, configFile)
			if err != nil {
				return "", err
			}
			return s.text()
		}},
		journalSource("journal.txt", 30_000, 4<<20, unitFilter()),
		journalSource("kernel.txt", 3_000, LargeBytes, "--priority=notice _TRANSPORT=kernel"),
		program("units.txt", "systemctl", slices.Concat([]string{"show", "--property=Id,ActiveState,SubState,Result,MainPID," +
			"NRestarts,ExecMainStatus,StateChangeTimestamp,MemoryCurrent,MemoryHigh,MemoryMax,DropInPaths"}, units())...),
		// The types keep df away from the volumes and from /etc/pve.
		program("filesystems.txt", "df", "--human-readable", "--output", "--type=ext4", "--type=xfs", "--type=btrfs", "--type=zfs"),
	)
	if isInstalled("zpool") {
		sources = append(sources, program("zpool.txt", "zpool", "status"))
	}
	if isInstalled("pveversion") {
		sources = append(sources, program("pveversion.txt", "pveversion", "--verbose"),
			Source{Name: "storage.txt", Read: func(ctx context.Context) (string, error) { return readStorages(ctx, configFile) }})
	}
	return sources
}

// BeyondAgent returns the parts that the report lacks of any node but the command's own.
func BeyondAgent(node string) (parts []Part) {
	reason := fmt.Errorf("the agent's sandbox cannot read the kernel's messages or ask the host's programs; run trinas report on %s for these", node)
	for _, name := range []string{"kernel.txt", "units.txt", "filesystems.txt"} {
		parts = append(parts, Missing(name, reason))
	}
	return parts
}

func isInstalled(name string) bool {
	_, err := exec.LookPath(name)
	return err == nil
}

func program(file, name string, args ...string) Source {
	return Source{Name: file, Read: func(ctx context.Context) (string, error) { return run(ctx, name, args...) }}
}

// readFile reads a file in a child process, because it may be in /etc/pve, or a link to it.
func readFile(ctx context.Context, name string) (string, error) {
	name, err := filepath.Abs(name)
	if err != nil {
		return "", err
	}
	return run(ctx, "head", "--bytes=1M", name)
}

func readSettings(ctx context.Context, configFile string) (settings, error) {
	content, err := readFile(ctx, configFile)
	if err != nil {
		return nil, err
	}
	return parseSettings([]byte(content))
}

func readStorages(ctx context.Context, configFile string) (string, error) {
	s, _ := readSettings(ctx, configFile) // config-file.txt has the error, and the default applies
	dir, _ := s["pve.dir"].(string)
	content, err := readFile(ctx, filepath.Join(cmp.Or(dir, config.Default().PVE.Dir), "storage.cfg"))
	return storageText(content), err
}

// run returns the output of a program, which it kills when ctx ends. A program that hangs in the kernel
// survives that, but holds neither this process's output nor its working directory open.
func run(ctx context.Context, name string, args ...string) (string, error) {
	stdout, stderr := boundedText{limit: maxOutputBytes}, boundedText{limit: maxReasonBytes}
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = "/", append(os.Environ(), "LC_ALL=C")
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &stdout, &stderr, time.Second
	err := cmd.Run()
	switch {
	case errors.Is(err, exec.ErrNotFound):
		err = fmt.Errorf("%s is not installed", name)
	case err != nil:
		err = fmt.Errorf("%s has failed: %s", name, cmp.Or(strings.TrimSpace(stderr.String()), err.Error()))
	}
	return stdout.String(), err
}

// boundedText keeps the start of what is written to it.
type boundedText struct {
	text  strings.Builder
	limit int
}

func (b *boundedText) Write(p []byte) (int, error) {
	b.text.Write(p[:min(len(p), b.limit-b.text.Len())])
	return len(p), nil
}

func (b *boundedText) String() string { return b.text.String() }
