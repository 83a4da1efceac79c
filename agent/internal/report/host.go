package report

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"trinas/agent/config"
	"trinas/agent/internal/program"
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
		programSource("units.txt", "systemctl", slices.Concat([]string{"show", "--property=Id,ActiveState,SubState,Result,MainPID," +
			"NRestarts,ExecMainStatus,StateChangeTimestamp,MemoryCurrent,MemoryHigh,MemoryMax,DropInPaths"}, units())...),
		// The types keep df away from the volumes and from /etc/pve.
		programSource("filesystems.txt", "df", "--human-readable", "--output", "--type=ext4", "--type=xfs", "--type=btrfs", "--type=zfs"),
	)
	if program.IsInstalled("zpool") {
		sources = append(sources, programSource("zpool.txt", "zpool", "status"))
	}
	if program.IsInstalled("pveversion") {
		sources = append(sources, programSource("pveversion.txt", "pveversion", "--verbose"),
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

func programSource(file, name string, args ...string) Source {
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

func run(ctx context.Context, name string, args ...string) (string, error) {
	out, err := program.Command{Name: name, Args: args, MaxBytes: maxOutputBytes}.Output(ctx)
	return string(out), err
}
