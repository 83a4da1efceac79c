package cli

import (
	"time"

	"trinas/agent/internal/term"
)

// progressInterval is the least time between two lines of progress where there is no terminal.
const progressInterval = 10 * time.Second

// progress shows one changing line on a terminal, and a line now and then elsewhere.
type progress struct {
	out  *term.Screen // nil: nothing is shown
	last string
	said time.Time
}

func newProgress(out *term.Screen, quiet bool) *progress {
	if quiet {
		out = nil
	}
	return &progress{out: out}
}

func (p *progress) say(line string) {
	if p.out == nil || line == "" || line == p.last {
		return
	}
	switch {
	case p.out.IsTerminal:
		p.out.Control(term.ClearLine)
		_ = p.out.Printf("%s", line)
	case time.Since(p.said) >= progressInterval:
		_ = p.out.Printf("%s\n", line)
		p.said = time.Now()
	default:
		return // held back: it is printed later if it still holds
	}
	p.last = line
}

// note prints a line that stays, at once.
func (p *progress) note(line string) {
	if p.out != nil {
		p.end()
		_ = p.out.Printf("%s\n", line)
	}
}

// end leaves the terminal as it was. May be called twice.
func (p *progress) end() {
	if p.out != nil && p.last != "" {
		p.out.Control(term.ClearLine)
		p.last = ""
	}
}
