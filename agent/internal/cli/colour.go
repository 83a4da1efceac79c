package cli

import (
	"os"
	"regexp"
	"strings"
)

// Colour is added last, to text that is already escaped and laid out. So no name can carry a
// sequence to the terminal, and tables are aligned as they are without colour.

// The colours (ECMA-48: SGR).
const (
	green    = "\x1b[32m"
	yellow   = "\x1b[33m"
	red      = "\x1b[1;31m"
	noColour = "\x1b[m"
)

// colourWanted follows https://no-color.org, and spares terminals that know no sequences.
func colourWanted() bool { return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" }

// highlight colours the part of a line that the first group of its pattern matches.
type highlight struct {
	pattern *regexp.Regexp
	colour  string
}

// levels returns the highlights for words that mean good, doubtful and bad. Each is a regular
// expression, which replaces the @ in place. An empty one is left out.
func levels(place, good, doubtful, bad string) (all []highlight) {
	for _, level := range [][2]string{{good, green}, {doubtful, yellow}, {bad, red}} {
		if level[0] != "" {
			pattern := "(?m)" + strings.Replace(place, "@", "("+level[0]+")", 1)
			all = append(all, highlight{regexp.MustCompile(pattern), level[1]})
		}
	}
	return all
}

// highlightsOf returns what is coloured in the output of a command. Commands that list the names
// of files have no highlights.
func highlightsOf(commandPath string) []highlight {
	verdicts := func() []highlight { return levels(`^(?:health )?@(?::|  |$)`, "OK", "WARNING", "CRITICAL") }
	states := func() []highlight { return levels(` @(?:,|  |$)`, "UpToDate", "SyncTarget|Outdated|Unknown", "Failed") }
	switch strings.TrimPrefix(commandPath, "trinas ") {
	case "status":
		return append(append(verdicts(), states()...), levels(`^@`, "", "no node may fail", "")...)
	case "health":
		return verdicts()
	case "volume list", "volume show", "node list":
		return states()
	case "mirror status":
		return levels(`  @(?:,|$)`, "current", "overdue|paused", "")
	case "check":
		return levels(`^@  `, "ok", "warning", "error")
	case "events":
		return levels(`^\S+ \S+ +\S+ +@  `, "", "warning", "error")
	}
	return nil
}

// errorHighlights returns what is coloured on standard error.
func errorHighlights() []highlight { return levels(`^@`, "", "[Ww]arning:", "trinas:") }

// colourize applies highlights to text that has no control characters except line ends and tabs.
func colourize(s string, highlights []highlight) string {
	for _, h := range highlights {
		var b strings.Builder
		done := 0
		for _, m := range h.pattern.FindAllStringSubmatchIndex(s, -1) {
			b.WriteString(s[done:m[2]] + h.colour + s[m[2]:m[3]] + noColour)
			done = m[3]
		}
		s = b.String() + s[done:]
	}
	return s
}
