package main

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// rootBytes is the size of the image with the guest's file system.
const rootBytes = 192 << 20

//go:embed guest.sh
var guestScript []byte

// runGuest runs guest.sh in namespaces of its own, so that no process or mount outlives it.
func (b *usersBench) runGuest(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "unshare", append([]string{"--mount-proc", "--net", "--ipc", "--pid", "--kill-child", "sh", "guest.sh"}, args...)...)
	cmd.Dir, cmd.WaitDelay = b.scratch, qemuExitTimeout
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("guest.sh %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// buildRoot returns a file with the guest's file system.
func (b *usersBench) buildRoot(ctx context.Context) (string, error) {
	if err := os.WriteFile(filepath.Join(b.scratch, "guest.sh"), guestScript, 0o600); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, siteTimeout)
	defer cancel()
	_, err := b.runGuest(ctx, "build", fmt.Sprint(rootBytes))
	return filepath.Join(b.scratch, "root.img"), err
}

// installRoot writes every block, so that no system allocates space during a run.
func (s *usersSite) installRoot(ctx context.Context, template func() (string, error)) error {
	file, err := template()
	if err != nil {
		return err
	}
	if s.root, _, err = s.newImage(ctx, 0, rootBytes); err != nil {
		return err
	}
	guest := s.guests[0]
	_, err = guest.output(ctx, "qemu-img", "convert", "-n", "-W", "-t", "none", "-S", "0", "-f", "raw", "-O", "raw", file, guest.qemuURL(s.root))
	return err
}

// guestRow is a workload of guest.sh, which prints a line "key = figure" for each unit.
func (b *usersBench) guestRow(name string, units []string, key string, workload ...string) usersRow {
	measure := func(ctx context.Context, s *usersSite, cache string) ([]float64, error) {
		if s.rootFailure != nil {
			return nil, s.rootFailure
		}
		disk, err := s.attach(ctx, s.root, cache)
		if err != nil {
			return nil, err
		}
		defer disk.close()
		out, err := b.runGuest(ctx, append([]string{"connect", disk.socket}, workload...)...)
		if err != nil {
			return nil, err
		}
		return parseGuest(out, key, len(units))
	}
	return usersRow{name: name, units: units, slow: b.slow, needsRoot: true, measure: measure}
}

// parseGuest returns the figures of the lines that begin with "key = ". It expects count of them, all above 0.
func parseGuest(out, key string, count int) (values []float64, err error) {
	for line := range strings.Lines(out) {
		var value float64
		if _, err := fmt.Sscanf(line, key+" = %g", &value); err == nil && value > 0 {
			values = append(values, value)
		}
	}
	if len(values) != count {
		return nil, fmt.Errorf("the guest reports %d figures for %q instead of %d: %s", len(values), key, count, out)
	}
	return values, nil
}
