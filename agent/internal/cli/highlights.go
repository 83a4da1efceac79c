package cli

import (
	"strings"

	"trinas/agent/internal/term"
)

// highlightsOf returns what is coloured in the output of a command. Commands that list the names
// of files have no highlights.
func highlightsOf(commandPath string) []term.Highlight {
	verdicts := func() []term.Highlight { return term.Levels(`^(?:health )?@(?::|  |$)`, "OK", "WARNING", "CRITICAL") }
	states := func() []term.Highlight {
		return term.Levels(` @(?:,|  |$)`, "UpToDate", "SyncTarget|Outdated|Unknown", "Failed")
	}
	switch strings.TrimPrefix(commandPath, "trinas ") {
	case "status":
		return append(append(verdicts(), states()...), term.Levels(`^@`, "", "no node may fail", "")...)
	case "health":
		return verdicts()
	case "volume list", "volume show", "node list":
		return states()
	case "pool list":
		return term.Levels(`  @  `, "available", "full", "unavailable")
	case "mirror status":
		return term.Levels(`  @(?:,|$)`, "current", "overdue|paused", "")
	case "check":
		return term.Levels(`^@  `, "ok", "warning", "error")
	case "events":
		return term.Levels(`^\S+ \S+ +\S+ +@  `, "", "warning", "error")
	}
	return nil
}
