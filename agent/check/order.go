package check

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coreos/go-systemd/v22/unit"

	"trinas/agent/internal/prepare"
	"trinas/replica"
)

// directories returns those that may have a disk of their own.
func (s Subject) directories() []string {
	dirs := []string{s.Config.DataDir, filepath.Join(s.Config.DataDir, replica.LogDir)}
	if s.Member != nil {
		for _, p := range s.Member.Pools {
			dirs = append(dirs, p.Path)
		}
	}
	return dirs
}

// checkFstab finds the agent's disks that a boot would not find, or would wait long for.
func checkFstab(_ context.Context, s Subject, h Host) (found []Finding) {
	for _, dir := range s.directories() {
		if problem, line := (prepare.Host{Machine: h.machine()}).CheckFstab(filepath.Clean(dir)); problem != "" {
			found = append(found, fileSystemCheck.warning(dir+": "+problem,
				"replace its line in /etc/fstab with the following one, and run systemctl daemon-reload and mount -a: "+line))
		}
	}
	return found
}

// checkOrder finds the agent's disks that systemd would unmount while the agent runs. It touches none of them.
func checkOrder(ctx context.Context, s Subject, h Host) (found []Finding) {
	if _, err := os.Stat(filepath.Join(h.Root, "run/systemd/system")); err != nil || s.Member == nil {
		return nil
	}
	seen := map[string]bool{"/": true}
	for _, dir := range s.directories() {
		m, mounted := h.mountOf(dir)
		if !mounted || seen[m.Dir] {
			continue
		}
		seen[m.Dir] = true
		raw, err := h.Run(ctx, "systemctl", "show", "--property=Before", "--", unit.UnitNamePathEscape(m.Dir)+".mount")
		// checkUnit reports a systemctl that does not answer. All services stop before local-fs.target.
		if before := strings.Fields(properties(raw)["Before"]); err == nil && !slices.Contains(before, "trinas.service") && !slices.Contains(before, "local-fs.target") {
			found = append(found, unitCheck.warning(fmt.Sprintf("%s is not ordered before the agent, so a shutdown tries to unmount it while guests still write", m.Dir),
				"add x-systemd.before=trinas.service to its options in /etc/fstab, then systemctl daemon-reload"))
		}
	}
	return found
}
