package cli

import (
	"bytes"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/config"
	"trinas/agent/internal/cli/clitest"
)

// Goal: commands print what they promise, and refuse in one line.
func TestCommand(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "none.sock")
	if out, err := clitest.Run(t, "agent", "--example"); err != nil || out != string(config.Example()) {
		t.Errorf("example: %v", err)
	}
	if out, err := clitest.Run(t, "version", "--json"); err != nil || !strings.Contains(out, `"version"`) {
		t.Errorf("version: %q, %v", out, err)
	}
	if out, err := clitest.Run(t, "completion", "bash"); err != nil || !strings.Contains(out, "__start_trinas") {
		t.Errorf("completion: %v", err)
	}
	refused := []struct {
		args []string
		say  string
	}{
		{[]string{"status", "--socket", socket}, "no agent answers at " + socket},
		{[]string{"volume", "delete", "vm", "--socket", socket}, "--yes"},
		{[]string{"volume", "create"}, "arg"},
		{[]string{"join", "10.0.0.1:7370"}, "token"},
		{[]string{"nothing"}, "unknown command"},
		{[]string{"volume", "nothing"}, "unknown command"},
		{[]string{"status", "--nothing"}, "unknown flag"},
		{[]string{"agent", "--config", socket}, "read configuration"},
		{[]string{"agent", "--data-dir", "relative"}, "data_dir"},
		{[]string{"agent", "--log-level", "loud"}, "log_level"},
		{[]string{"rescue", "list", filepath.Dir(socket)}, "not a trinas data directory"},
		{[]string{"rescue", "list", "--uncommitted", "--without-log", "/x"}, "uncommitted"},
	}
	for _, tt := range refused {
		_, err := clitest.Run(t, tt.args...)
		if err == nil || !strings.Contains(err.Error(), tt.say) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%v: %v, want one line with %q", tt.args, err, tt.say)
		}
	}
}

// Goal: trinas --help lists every visible command under the title of a task, including those that cobra adds.
func TestCommand_HelpGroups(t *testing.T) {
	var help bytes.Buffer
	root := clitest.NewTree(&help, io.Discard)
	root.SetArgs([]string{"--help"})
	if err := root.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	sections := map[string]string{}
	for _, group := range root.Groups() {
		_, rest, _ := strings.Cut(help.String(), "\n"+group.Title)
		sections[group.ID], _, _ = strings.Cut(rest, "\n\n")
	}
	for _, cmd := range root.Commands() {
		if !cmd.Hidden && !strings.Contains(sections[cmd.GroupID], "\n  "+cmd.Name()+" ") {
			t.Errorf("the help lists %s in no group: give it one in addCommands", cmd.CommandPath())
		}
	}
	if strings.Contains(help.String(), "Additional Commands") {
		t.Errorf("the help has a section for commands without a group:\n%s", &help)
	}
}
