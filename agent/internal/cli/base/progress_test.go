package base

import (
	"strings"
	"testing"

	"trinas/agent/internal/term"
)

// Goal: a line of progress that is held back in a pipe is printed once its time has come.
func TestProgress_HeldBack(t *testing.T) {
	var out strings.Builder
	p := NewProgress(term.NewScreen(&out), false)
	p.Say("one")
	p.Say("two")
	p.said = p.said.Add(-progressInterval)
	p.Say("two")
	if out.String() != "one\ntwo\n" {
		t.Errorf("%q", out.String())
	}
}
