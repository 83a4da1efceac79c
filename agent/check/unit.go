package check

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// leastOpenFiles is the fewest files that the agent has to be able to open: a volume keeps up to
// 2,560 open, connections come on top.
const leastOpenFiles = 65536

const journal = "journalctl -u trinas says why"

// checkUnit asks systemd about the agent's units, and the kernel about the agent's limits.
func checkUnit(ctx context.Context, s Subject, h Host) []Finding {
	out := checkFiles(s, h)
	if _, err := os.Stat(filepath.Join(h.Root, "run/systemd/system")); errors.Is(err, fs.ErrNotExist) {
		return append([]Finding{unitCheck.ok("systemd is not running: nothing starts the agent automatically")}, out...)
	}
	raw, err := h.Run(ctx, "systemctl", "show", "--property=LoadState,ActiveState,UnitFileState,NRestarts,MainPID", "trinas.service")
	if err != nil {
		return append(out, unitCheck.warning("systemctl does not answer: "+err.Error(), "systemctl status trinas"))
	}
	return append([]Finding{judgeUnit(properties(raw), s.AgentPID)}, out...)
}

func properties(raw []byte) map[string]string {
	out := map[string]string{}
	for line := range strings.Lines(string(raw)) {
		if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok {
			out[key] = value
		}
	}
	return out
}

func judgeUnit(p map[string]string, agent int) Finding {
	restarts, _ := strconv.Atoi(p["NRestarts"])
	main, _ := strconv.Atoi(p["MainPID"])
	switch {
	case p["LoadState"] != "loaded":
		return unitCheck.warning("trinas.service is "+orNone(p["LoadState"]), "apt install trinas: without the unit nothing starts the agent after a reboot")
	case p["ActiveState"] == "failed":
		return unitCheck.error("trinas.service has failed", journal)
	case agent != 0 && main != agent:
		return unitCheck.warning(fmt.Sprintf("the agent (process %d) was not started by the unit, so a reboot would not start it the same way", agent),
			"stop it, then systemctl start trinas")
	case p["UnitFileState"] != "enabled":
		return notEnabled(orNone(p["UnitFileState"]))
	case restarts > 0:
		return unitCheck.warning(fmt.Sprintf("systemd had to restart the agent %d times", restarts), journal)
	}
	return unitCheck.ok("trinas.service is enabled and %s", orNone(p["ActiveState"]))
}

func notEnabled(state string) Finding {
	return unitCheck.warning("trinas.service is "+state+": it does not start after a reboot", "systemctl enable trinas.service trinas.socket")
}

func orNone(s string) string {
	if s == "" {
		return "not known"
	}
	return s
}

// checkFiles looks at how many files the agent may open (proc(5), /proc/PID/limits).
func checkFiles(s Subject, h Host) []Finding {
	if s.AgentPID == 0 {
		return nil
	}
	raw, err := h.read(fmt.Sprintf("proc/%d/limits", s.AgentPID))
	if err != nil {
		return []Finding{unitCheck.warning("the agent's limits cannot be read: "+err.Error(), "run this as root")}
	}
	for line := range strings.Lines(string(raw)) {
		rest, ok := strings.CutPrefix(line, "Max open files")
		if !ok {
			continue
		}
		soft := strings.Fields(rest)[0]
		if n, err := strconv.Atoi(soft); err == nil && n < leastOpenFiles {
			return []Finding{unitCheck.warning(fmt.Sprintf("the agent may open %d files only: it then opens and closes files of volumes again and again", n),
				"set LimitNOFILE=524288 in its unit, or ulimit -n before it")}
		}
		return []Finding{unitCheck.ok("the agent may open %s files", soft)}
	}
	return nil
}
