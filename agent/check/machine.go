package check

import (
	"context"
	"fmt"
	"strings"

	"trinas/agent/config"
)

// checkMachine recommends raft.confirm_reads on a virtual machine. While that is paused its clocks stop too, so it may use a lease
// (300 ms) after others have taken over (replica/group/DESIGN.md, Reads).
func checkMachine(ctx context.Context, s Subject, h Host) []Finding {
	raw, err := h.Run(ctx, "systemd-detect-virt", "--vm") // exit status 1 and "none" on a real one
	switch kind := strings.TrimSpace(string(raw)); {
	case kind == "none":
		return []Finding{machineCheck.ok("is not a virtual machine")}
	case kind == "" && err != nil:
		return []Finding{machineCheck.ok("cannot tell whether it is a virtual machine: %v", err)}
	case s.Member != nil && s.Member.Witness:
		return []Finding{machineCheck.ok("is a virtual machine (%s); a witness serves no reads", kind)}
	case s.Config.Raft.ConfirmReads:
		return []Finding{machineCheck.ok("is a virtual machine (%s); raft.confirm_reads keeps reads current after a pause", kind)}
	default:
		return []Finding{machineCheck.warning(fmt.Sprintf("is a virtual machine (%s): after a pause, a snapshot with its memory or a live migration it may serve old data for 0.3 s", kind),
			"set confirm_reads = true in the table [raft] of "+config.Path+", then systemctl restart trinas")}
	}
}
