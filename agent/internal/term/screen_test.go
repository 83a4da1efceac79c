package term

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode"
)

// No value can control the terminal, or start a line of its own.
func TestScreen_EscapesValues(t *testing.T) {
	const name = "a\x1b[2Jb\nfake line\u009b"
	type guest struct{ Names []string }
	for how, write := range map[string]func(*Screen) error{
		"Printf": func(s *Screen) error { return s.Printf("%s\n", name) },
		"error":  func(s *Screen) error { return s.Printf("%v\n", errors.New("a\x1b[2Jb")) },
		"JSON":   func(s *Screen) error { return s.JSON(guest{[]string{name}}, false) },
		"Show": func(s *Screen) error {
			_, err := fmt.Fprintln(s, Show(&guest{[]string{name}}, func(g *guest) string { return g.Names[0] }).Text())
			return err
		},
	} {
		var out strings.Builder
		screen := NewScreen(&out)
		screen.Control(ClearScreen) // not a terminal
		err := write(screen)
		if line := strings.TrimSuffix(out.String(), "\n"); err != nil || !strings.Contains(line, "[2Jb") || strings.ContainsFunc(line, unicode.IsControl) {
			t.Errorf("%s writes %q (%v)", how, out.String(), err)
		}
	}
}

// Colour is added after the layout, so it does not move the columns.
func TestTable_WithColour(t *testing.T) {
	table := NewTable("NODE", "HEALTH", "REASON")
	table.Printf("%s\t%s\t%s\n", "north-1", "Unfit", "Unfit is a word")
	got := Colourize(table.String(), Levels(`^\S+ +@`, "Healthy", "", "Unfit"))
	if want := "NODE     HEALTH  REASON\nnorth-1  " + Red + "Unfit" + NoColour + "   Unfit is a word\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
