//go:build manual

package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/cpuguy83/go-md2man/v2/md2man"
	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"trinas/agent/config"
	"trinas/agent/internal/cli"
	"trinas/agent/internal/problem"
	"trinas/agent/journal"
)

// This main is a separate program. In the root of the source tree, "go run -tags manual ./agent DIR"
// writes the man pages and the shell completions. It has a build tag instead of a hidden command, so
// that the agent links no Markdown and YAML libraries.
func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go run -tags manual ./agent DIR")
		os.Exit(2)
	}
	if err := writeManual(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "manual:", err)
		os.Exit(1)
	}
}

// writeManual writes dir/man/*.1, trinas.toml.5, trinas-pve.5, those of section 7 beside them, the journal's
// catalog as dir/trinas.catalog, and dir/completion/SHELL/FILE under the names that the shells look
// for.
func writeManual(dir string) error {
	root := cli.New(versionText(), os.Stdout, os.Stderr)
	if err := writePages(root, filepath.Join(dir, "man")); err != nil {
		return err
	}
	for _, c := range []struct {
		path  string
		write func(file string) error
	}{
		{"bash/trinas", func(file string) error { return root.GenBashCompletionFileV2(file, true) }},
		{"zsh/_trinas", func(file string) error { return root.GenZshCompletionFile(file) }},
		{"fish/trinas.fish", func(file string) error { return root.GenFishCompletionFile(file, true) }},
	} {
		file := filepath.Join(dir, "completion", c.path)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := c.write(file); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, "trinas.catalog"), journal.Catalog(), 0o644)
}

func writePages(root *cobra.Command, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	root.DisableAutoGenTag = true // no HISTORY section with the tool's name
	date, err := buildDate()
	if err != nil {
		return err
	}
	header := &doc.GenManHeader{Section: "1", Source: "trinas " + versionText(), Manual: "trinas", Date: &date}
	if err := doc.GenManTree(root, header, dir); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "trinas.toml.5"), configPage(date), 0o644); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "trinas-events.7"), eventsPage(date), 0o644); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "trinas-problems.7"), problemsPage(date), 0o644); err != nil {
		return err
	}
	if err := writeTopics(dir, date); err != nil {
		return err
	}
	return referToTopics(dir)
}

// writeTopics renders the pages of the manual whose title has the form "# NAME(SECTION): summary".
func writeTopics(dir string, date time.Time) error {
	files, err := filepath.Glob("docs/*.md")
	if err != nil || len(files) == 0 {
		return errors.New("no docs/*.md: run this in the root of the source tree")
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		if title := topicTitle.FindStringSubmatch(string(text)); title != nil {
			page := topicPage(title, string(text[len(title[0]):]), date)
			if err := os.WriteFile(filepath.Join(dir, title[1]+"."+title[2]), page, 0o644); err != nil {
				return err
			}
		}
	}
	return nil
}

var (
	topicTitle = regexp.MustCompile(`^# ([a-z-]+)\(([57])\): (.+)\n`)
	topicLink  = regexp.MustCompile(`\[([^]]+)\]\(([^)#]*)[^)]*\)`)
)

// topicPage converts a page of the manual into a man page. title holds the matches of topicTitle. The
// title becomes NAME, the text below it DESCRIPTION, and all other headings move up one level. A link
// becomes its text, followed by the installed file unless that text names a man page.
func topicPage(title []string, text string, date time.Time) []byte {
	body := topicLink.ReplaceAllStringFunc(text, func(link string) string {
		m := topicLink.FindStringSubmatch(link)
		if m[2] == "" || strings.HasPrefix(m[1], "trinas-") {
			return "**" + m[1] + "**"
		}
		return fmt.Sprintf("%s (%s)", m[1], filepath.Join("/usr/share/doc/trinas/docs", m[2]))
	})
	var b bytes.Buffer
	pageHead(&b, strings.ToUpper(title[1]), title[2], date)
	fmt.Fprintf(&b, "# NAME\n%s - %s\n\n# DESCRIPTION\n", title[1], title[3])
	for line := range strings.Lines(body) {
		switch {
		case strings.HasPrefix(line, "## "):
			line = strings.ToUpper(line[1:])
		case strings.HasPrefix(line, "### "):
			line = line[1:]
		}
		b.WriteString(line)
	}
	// md2man ends a table's row after every long cell, and not only after the last one.
	return bytes.ReplaceAll(md2man.Render(b.Bytes()), []byte("T}\n\t"), []byte("T}\t"))
}

// referToTopics adds the pages of sections 5 and 7 to SEE ALSO, the last section of trinas(1).
func referToTopics(dir string) error {
	pages, err := filepath.Glob(filepath.Join(dir, "*.[57]"))
	if err != nil {
		return err
	}
	for i, page := range pages {
		section := filepath.Ext(page)
		pages[i] = fmt.Sprintf(`\fB%s(%s)\fP`, strings.TrimSuffix(filepath.Base(page), section), section[1:])
	}
	file := filepath.Join(dir, "trinas.1")
	page, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return os.WriteFile(file, fmt.Appendf(page, ".PP\n%s\n", strings.Join(pages, ", ")), 0o644)
}

// buildDate is SOURCE_DATE_EPOCH (reproducible-builds.org), else now.
func buildDate() (time.Time, error) {
	epoch := os.Getenv("SOURCE_DATE_EPOCH")
	if epoch == "" {
		return time.Now().UTC(), nil
	}
	var seconds int64
	if _, err := fmt.Sscanf(epoch, "%d", &seconds); err != nil {
		return time.Time{}, fmt.Errorf("SOURCE_DATE_EPOCH %q: want seconds since 1970: %w", epoch, err)
	}
	return time.Unix(seconds, 0).UTC(), nil
}

// pageHead begins a page (go-md2man's title block).
func pageHead(b *bytes.Buffer, name, section string, date time.Time) {
	fmt.Fprintf(b, "%% %q %q %q %q \"trinas\"\n", name, section, date.Format("Jan 2006"), "trinas "+versionText())
}

// configPage is the example file as a manual page: its comments explain every key.
func configPage(date time.Time) []byte {
	var b bytes.Buffer
	pageHead(&b, "TRINAS.TOML", "5", date)
	fmt.Fprint(&b, "# NAME\ntrinas.toml - configuration of the trinas agent\n",
		"# SYNOPSIS\n", config.Path, "\n",
		"# DESCRIPTION\nThe file is in TOML format. It is optional, and so is every key.",
		" An unknown key or a bad value keeps the agent from starting, and the error names the key.\n",
		"# KEYS AND DEFAULTS\n```\n")
	b.Write(config.Example())
	fmt.Fprint(&b, "```\n# SEE ALSO\n**trinas-agent(1)**\n")
	return md2man.Render(b.Bytes())
}

// eventsPage is the table of events as a manual page.
func eventsPage(date time.Time) []byte {
	var b bytes.Buffer
	pageHead(&b, "TRINAS-EVENTS", "7", date)
	fmt.Fprint(&b, "# NAME\ntrinas-events - what the trinas agent writes to the journal\n",
		"# DESCRIPTION\nUnder systemd the agent writes to the journal: **journalctl -u trinas** shows its lines,",
		" **journalctl -x -u trinas** explains each. Each line is one of the events below. Events that",
		" repeat are rate-limited per volume and node. The field **left_out=** in the next line says how",
		" many were suppressed.\n\nWithout a journal the same lines go to standard error, as text.\n",
		"# FIELDS\n**TRINAS_EVENT**, **MESSAGE_ID**\n: The event, by name and by id. Neither ever changes.\n\n",
		"**TRINAS_NODE**\n: The node that logged the line.\n\n",
		"**TRINAS_VOLUME**\n: The volume that the line is about.\n\n",
		"**TRINAS_PEER**\n: The other node that the line is about: its name, or its number in the cluster.\n\n",
		"**PRIORITY**\n: 3 (error), 4 (warning), 6 (info), 7 (debug, shown with log_level debug).\n\n",
		"# EXAMPLES\nEverything about one volume, on this node:\n\n```\njournalctl TRINAS_VOLUME=vms\n```\n\n",
		"Every change of a primary:\n\n```\njournalctl TRINAS_EVENT=primary\n```\n\n",
		"# EVENTS\n")
	for _, e := range journal.Events() {
		fmt.Fprintf(&b, "## %s\n%s (%s). %s\n\n", e.Name, e.Text, journal.LevelText(e.Level), e.Meaning)
		if e.Next != "" {
			fmt.Fprintf(&b, "What to do: %s\n\n", e.Next)
		}
		if e.Every > 0 {
			fmt.Fprintf(&b, "At most one line in %g s.\n\n", e.Every.Seconds())
		}
		fmt.Fprintf(&b, "MESSAGE_ID %s\n\n", e.ID)
	}
	fmt.Fprint(&b, "# SEE ALSO\n**trinas-agent(1)**, **journalctl(1)**\n")
	return md2man.Render(b.Bytes())
}

// problemsPage is the table of problems as a manual page.
func problemsPage(date time.Time) []byte {
	var b bytes.Buffer
	pageHead(&b, "TRINAS-PROBLEMS", "7", date)
	fmt.Fprint(&b, "# NAME\ntrinas-problems - what trinas health reports\n",
		"# DESCRIPTION\nEach problem has one of the names below, which never change. **trinas health --json** has the name in the field",
		" **check**, and **trinas health mute** takes it. **trinas health** gives the next step for each problem.\n",
		"# PROBLEMS\n")
	for _, k := range problem.Kinds() {
		fmt.Fprintf(&b, "## %s\n%s. %s", k.Name, k.Severity, k.Meaning)
		if k.NodeHealth != "" {
			fmt.Fprintf(&b, " The node is then %s.", k.NodeHealth)
		}
		fmt.Fprint(&b, "\n\n")
	}
	fmt.Fprint(&b, "# SEE ALSO\n**trinas-health(1)**, **trinas-events(7)**\n")
	return md2man.Render(b.Bytes())
}
