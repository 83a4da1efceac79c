package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"trinas/agent/check"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/cli/monitorcmd"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/test/need"
)

// onTerminal returns what write sends to a pseudo-terminal.
func onTerminal(t *testing.T, write func(terminal io.Writer)) string {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		need.Unavailable(t, "no pseudo-terminal: %v", err)
	}
	defer master.Close()
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err := errors.Join(err, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)); err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		defer terminal.Close()
		write(terminal)
	}()
	out, _ := io.ReadAll(master) // it ends with EIO once the terminal is closed
	return strings.ReplaceAll(string(out), "\r\n", "\n")
}

// Goal: a terminal gets the same text as a pipe, with colours and no other sequence, whatever the
// names contain. JSON, NO_COLOR and a dumb terminal get no colour.
func TestColour_Commands(t *testing.T) {
	volumes := []replica.VolumeStatus{{Name: "vms" + forged, Primary: "n1", Replicas: []replica.ReplicaStatus{
		{Node: "n1", State: replica.UpToDate}, {Node: "n2", State: replica.Outdated}, {Node: "n3", State: replica.Failed}}}}
	socket := clitest.StandIn(t, func(w http.ResponseWriter, r *http.Request) {
		var answer any = volumes
		if r.URL.Path == "/v1/status" {
			answer = control.Status{Status: &replica.Status{Volumes: volumes, Health: replica.ClusterHealth{Verdict: replica.Warning,
				Problems: []replica.Problem{{Severity: replica.Warning, Text: forged}}}}}
		}
		_ = json.NewEncoder(w).Encode(answer) // the command reports a broken reply
	})
	states := []string{term.Green + "UpToDate", term.Yellow + "Outdated", term.Red + "Failed"}
	colours := regexp.MustCompile("\x1b\\[(32|33|1;31|)m")
	for _, tt := range []struct {
		line, noColor, term string
		want                []string
	}{
		{"status", "", "xterm", append(states, "health "+term.Yellow+"WARNING")}, {"volume ls", "", "xterm", states},
		{"health", "", "xterm", []string{term.Yellow + "WARNING"}},
		{"status --json", "", "xterm", nil}, {"status", "1", "xterm", nil}, {"status", "", "dumb", nil},
	} {
		t.Setenv("NO_COLOR", tt.noColor)
		t.Setenv("TERM", tt.term)
		args := append(strings.Fields(tt.line), "--socket", socket)
		piped, _ := clitest.Run(t, args...) // the exit status tells the verdict
		got := onTerminal(t, func(terminal io.Writer) {
			cmd := clitest.NewTree(terminal, io.Discard)
			cmd.SetArgs(args)
			_ = cmd.ExecuteContext(t.Context())
		})
		if piped == "" || !plain(piped) || colours.ReplaceAllString(got, "") != piped || tt.want == nil && got != piped {
			t.Errorf("%+v:\n%q\nin a pipe:\n%q", tt, got, piped)
		}
		for _, want := range tt.want {
			if !strings.Contains(got, want+term.NoColour) {
				t.Errorf("%s lacks %q: %q", tt.line, want, got)
			}
		}
	}
}

// Goal: the levels of findings and events, and errors, are coloured; the same words elsewhere not.
func TestColour_Levels(t *testing.T) {
	event := control.Event{Nodes: []string{"n1", "n2"}}
	event.Level, event.Text = "error", "error  x"
	for path, lines := range map[string]string{
		"trinas check":  base.FindingsText([]check.Finding{{Check: "disk", Level: check.Error, Text: "error  ok  x"}}),
		"trinas events": monitorcmd.EventsText([]control.Event{event}),
	} {
		if got := term.Colourize(lines, highlightsOf(path)); got != strings.Replace(lines, "error", term.Red+"error"+term.NoColour, 1) {
			t.Errorf("%s: %q", path, got)
		}
	}
	t.Setenv("NO_COLOR", "")
	t.Setenv("TERM", "xterm")
	got := onTerminal(t, func(w io.Writer) { printError(term.NewErrorScreen(w), errors.New("a\x1b[31m")) })
	if got != term.Red+"trinas:"+term.NoColour+` a\x1b[31m`+"\n" {
		t.Errorf("an error: %q", got)
	}
}
