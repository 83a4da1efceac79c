package main

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"trinas/agent/internal/cli"
)

// Goal: every command has its man page, with its summary and its flags, and every shell its
// completion; the same sources and date give the same bytes.
func TestManual(t *testing.T) {
	program := filepath.Join(t.TempDir(), "manual")
	if out, err := exec.Command("go", "build", "-tags", "manual", "-o", program, ".").CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	dir, again := t.TempDir(), t.TempDir()
	for _, d := range []string{dir, again} {
		cmd := exec.Command(program, d)
		cmd.Dir = ".."
		cmd.Env = append(os.Environ(), "SOURCE_DATE_EPOCH=1767225600") // 2026-01-01 00:00 UTC
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("manual: %v\n%s", err, out)
		}
	}
	checkPages(t, dir)
	walk(cli.New(versionText(), nil, nil), func(cmd *cobra.Command) {
		name := strings.ReplaceAll(cmd.CommandPath(), " ", "-")
		page := readBoth(t, dir, again, filepath.Join("man", name+".1"))
		for _, want := range []string{name + " - " + cmd.Short, `"Jan 2026"`} {
			if !strings.Contains(page, want) {
				t.Errorf("%s.1 lacks %q", name, want)
			}
		}
	})
	for file, want := range map[string]string{
		"man/trinas.1":                `\fBtrinas-witness(7)\fP, \fBtrinas.toml(5)\fP`,
		"man/trinas-join.1":           `\fB--token\fP`,
		"man/trinas.toml.5":           `data_dir = "/var/lib/trinas"`,
		"man/trinas-pve.5":            "T}\tyes\tyes\n", // a table row with a long first cell
		"man/trinas-filesystems.7":    "recordsize=16K",
		"man/trinas-network.7":        "fallback_rate",
		"man/trinas-witness.7":        "trinas node survive",
		"man/trinas-migrate.7":        "qm disk move 100 scsi0 vms\n",
		"man/trinas-events.7":         "replica-failed",
		"man/trinas-problems.7":       "CRITICAL. A volume has no primary",
		"trinas.catalog":              "Subject: A replica has left service",
		"completion/bash/trinas":      "complete -o default -F __start_trinas trinas",
		"completion/zsh/_trinas":      "#compdef trinas",
		"completion/fish/trinas.fish": "complete -c trinas",
	} {
		if !strings.Contains(readBoth(t, dir, again, file), want) {
			t.Errorf("%s lacks %q", file, want)
		}
	}
}

// checkPages has man show the pages of chapters that are written by hand, as lintian does: a table that is too wide is no page for a terminal.
func checkPages(t *testing.T, dir string) {
	t.Helper()
	if _, err := exec.LookPath("man"); err != nil {
		t.Log("no man here: nobody has looked at the pages")
		return
	}
	pages, err := filepath.Glob(filepath.Join(dir, "man", "*.[57]"))
	if err != nil || len(pages) < 4 {
		t.Fatalf("%d pages, %v", len(pages), err)
	}
	for _, page := range pages {
		cmd := exec.Command("man", "--warnings", "-E", "UTF-8", "-l", "-Tutf8", "-Z", page)
		cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8", "MANWIDTH=80")
		var said bytes.Buffer
		cmd.Stderr = &said
		err := cmd.Run()
		for line := range strings.Lines(said.String()) { // a narrow cell is no fault
			if err != nil || !strings.Contains(line, "adjust line") && !strings.Contains(line, "break line") {
				t.Errorf("%s: %v: %s", filepath.Base(page), err, line)
			}
		}
	}
}

// manualCommands finds the trinas commands in a page. Examples are complete command lines in code
// blocks. Mentions are in the text, and may lack arguments. In a console block only the lines with a
// prompt count, and a text block is output.
func manualCommands(page string) (examples, mentions []string) {
	var (
		command = regexp.MustCompile(`(?:^|&& |\| |^ssh \S+ )trinas ([^#&|>]+)`)
		prompt  = regexp.MustCompile(`^n\d# `)
		span    = regexp.MustCompile("`([^`]+)`")
	)
	prose, blocks := splitMarkdown(page)
	for _, line := range blocks {
		code := strings.TrimSpace(line.text)
		if line.language == "text" || line.language == "console" && !prompt.MatchString(code) {
			continue
		}
		for _, m := range command.FindAllStringSubmatch(prompt.ReplaceAllString(code, ""), -1) {
			examples = append(examples, m[1])
		}
	}
	for _, m := range span.FindAllStringSubmatch(prose, -1) {
		if words := strings.Fields(m[1]); len(words) > 1 && words[0] == "trinas" {
			mentions = append(mentions, strings.Join(words[1:], " "))
		}
	}
	return examples, mentions
}

// checkManualCommand reports whether a command exists and has these flags. An example must also
// have valid arguments.
func checkManualCommand(line string, example bool) error {
	cmd, args, err := cli.New(versionText(), nil, nil).Find(shellWord.FindAllString(line, -1))
	if err != nil {
		return err
	}
	isGroup := cmd.HasSubCommands() && cmd.Use == cmd.Name() && cmd.Name() != "health" // it only groups other commands
	if isGroup && (example || len(args) > 0) && strings.TrimSpace(line) != "--version" {
		return errors.New("no such command")
	}
	if err := cmd.ParseFlags(args); err != nil || !example {
		return err
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}

// Goal: every trinas command in the README and the manual exists and accepts the flags shown.
func TestManual_Commands(t *testing.T) {
	files, err := filepath.Glob("../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for _, file := range append(files, "../README.md") {
		page, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		examples, mentions := manualCommands(string(page))
		for i, line := range append(examples, mentions...) {
			if err := checkManualCommand(line, i < len(examples)); err != nil {
				t.Errorf("%s: trinas %s: %v", file, line, err)
			}
			checked++
		}
	}
	if checked < 100 {
		t.Errorf("found only %d commands", checked)
	}
}

// Goal: the check finds wrong commands in every place where a page can have one, and ignores output.
func TestManual_WrongCommands(t *testing.T) {
	examples, mentions := manualCommands("Run `trinas\nnothing` or `trinas rescue nothing`.\n\n    trinas status --nothing\n\n" +
		"```sh\ntrue && trinas volume create # no name\n```\n```console\nn1# trinas node\ntrinas health has more\n```\n")
	if len(examples) != 3 || len(mentions) != 2 {
		t.Fatalf("examples %q, mentions %q", examples, mentions)
	}
	for i, line := range append(examples, mentions...) {
		if checkManualCommand(line, i < len(examples)) == nil {
			t.Errorf("trinas %s was accepted", line)
		}
	}
}

func walk(cmd *cobra.Command, visit func(*cobra.Command)) {
	if cmd.Hidden {
		return
	}
	visit(cmd)
	for _, sub := range cmd.Commands() {
		walk(sub, visit)
	}
}

func readBoth(t *testing.T, dir, again, file string) string {
	t.Helper()
	a, err := os.ReadFile(filepath.Join(dir, file))
	if err != nil {
		t.Error(err)
	}
	b, err := os.ReadFile(filepath.Join(again, file))
	if err != nil || !bytes.Equal(a, b) {
		t.Errorf("%s differs from run to run (%v)", file, err)
	}
	return string(a)
}
