package base

import (
	"time"

	"trinas/agent/internal/term"
)

// progressInterval is the least time between two lines of progress where there is no terminal.
const progressInterval = 10 * time.Second

// Progress shows one changing line on a terminal, and a line now and then elsewhere.
type Progress struct {
	out  *term.Screen // nil: nothing is shown
	last string
	said time.Time
}

func NewProgress(out *term.Screen, quiet bool) *Progress {
	if quiet {
		out = nil
	}
	return &Progress{out: out}
}

func (p *Progress) Say(line string) {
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

// Note prints a line that stays, at once.
func (p *Progress) Note(line string) {
	if p.out != nil {
		p.End()
		_ = p.out.Printf("%s\n", line)
	}
}

// End leaves the terminal as it was. May be called twice.
func (p *Progress) End() {
	if p.out != nil && p.last != "" {
		p.out.Control(term.ClearLine)
		p.last = ""
	}
}
