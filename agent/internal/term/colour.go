package term

import (
	"os"
	"regexp"
	"strings"
)

// Colour is added last, to text that is already escaped and laid out. So no name can carry a
// sequence to the terminal, and tables are aligned as they are without colour.

// The colours (ECMA-48: SGR).
const (
	Green    = "\x1b[32m"
	Yellow   = "\x1b[33m"
	Red      = "\x1b[1;31m"
	NoColour = "\x1b[m"
)

// colourWanted follows https://no-color.org, and spares terminals that know no sequences.
func colourWanted() bool { return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" }

// Highlight colours the part of a line that the first group of its pattern matches.
type Highlight struct {
	pattern *regexp.Regexp
	colour  string
}

// Levels returns the highlights for words that mean good, doubtful and bad. Each is a regular
// expression, which replaces the @ in place. An empty one is left out.
func Levels(place, good, doubtful, bad string) (all []Highlight) {
	for _, level := range [][2]string{{good, Green}, {doubtful, Yellow}, {bad, Red}} {
		if level[0] != "" {
			pattern := "(?m)" + strings.Replace(place, "@", "("+level[0]+")", 1)
			all = append(all, Highlight{regexp.MustCompile(pattern), level[1]})
		}
	}
	return all
}

// errorHighlights returns what is coloured on standard error.
func errorHighlights() []Highlight { return Levels(`^@`, "", "[Ww]arning:", "trinas:") }

// Colourize applies highlights to text that has no control characters except line ends and tabs.
func Colourize(s string, highlights []Highlight) string {
	for _, h := range highlights {
		var b strings.Builder
		done := 0
		for _, m := range h.pattern.FindAllStringSubmatchIndex(s, -1) {
			b.WriteString(s[done:m[2]] + h.colour + s[m[2]:m[3]] + NoColour)
			done = m[3]
		}
		s = b.String() + s[done:]
	}
	return s
}
