package check

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/filesystem"
)

// What a witness may take. Only elections and the first write after a loss wait for it, and an answer must come within a lease.
const (
	witnessRoundTrip = 150 * time.Millisecond
	witnessSync      = 100 * time.Millisecond
)

func (s Subject) isWitness() bool { return s.Member != nil && s.Member.Witness }

func checkWitnessDisk(ctx context.Context, s Subject, h Host) []Finding {
	if m, ok := h.mountOf(s.Config.DataDir); ok && (filesystem.Remote(m.Type) || m.Type == "tmpfs" || m.Type == "ramfs") {
		return []Finding{diskCheck.error(fmt.Sprintf("%s is on %s, where votes are not durable, or depend on another machine", s.Config.DataDir, m.Type),
			"set data_dir to a directory on this machine's own disk")}
	}
	return append(checkDisk(ctx, s, h), checkZFS(ctx, s, h)...)
}

// checkWitnessMachine warns of a witness that may fail together with what it guards. No guest can tell whose it is.
func checkWitnessMachine(ctx context.Context, _ Subject, h Host) []Finding {
	raw, _ := h.Run(ctx, "systemd-detect-virt") // exit status 1 and "none" on a real one
	kind := strings.TrimSpace(string(raw))
	if !slices.Contains([]string{"kvm", "qemu", "lxc"}, kind) {
		return []Finding{machineCheck.ok("shows no sign of being a guest of Proxmox")}
	}
	return []Finding{machineCheck.warning(fmt.Sprintf("is a guest (%s): on this cluster it would fail together with a node, or wait for the volume that it votes for", kind),
		"run it on another machine, and keep its disk off this cluster's volumes")}
}
