package report

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/replica/text"
)

// Archive is a report.
type Archive struct {
	Node    string // on which the command runs
	Version string // of the command
	Time    time.Time

	parts []Part // with their paths as names
}

// Gap names the files that are missing or incomplete for one reason.
type Gap struct {
	Files  []string `json:"files"` // a directory stands for all of its files
	Reason string   `json:"reason"`
}

// ClusterDir is the directory for the files that describe the whole cluster.
const ClusterDir = "cluster"

var unsafeInName = regexp.MustCompile(`^\.|[^\w.-]`)

// fileName makes a name safe to unpack. Other nodes choose some of the names.
func fileName(name string) string {
	return unsafeInName.ReplaceAllString(name[:min(len(name), 64)], "_")
}

// NodeDir returns the directory for the files of a node.
func NodeDir(node string) string { return path.Join("nodes", fileName(node)) }

// Add puts parts into a directory. A part without a name stands for the whole directory.
func (a *Archive) Add(dir string, parts ...Part) {
	for _, p := range parts {
		if p.Name == "" {
			p.Text = ""
		}
		p.Name = dir + "/" + fileName(p.Name)
		a.parts = append(a.parts, p)
	}
}

// Name returns the name of the archive's top directory.
func (a *Archive) Name() string {
	return fmt.Sprintf("trinas-report-%s-%s", fileName(a.Node), a.Time.UTC().Format("20060102T150405Z"))
}

// Gaps returns what is missing.
func (a *Archive) Gaps() []Gap {
	gaps := []Gap{}
	for _, p := range a.parts {
		if p.Missing == "" {
			continue
		}
		if i := slices.IndexFunc(gaps, func(g Gap) bool { return g.Reason == p.Missing }); i >= 0 {
			gaps[i].Files = append(gaps[i].Files, p.Name)
		} else {
			gaps = append(gaps, Gap{[]string{p.Name}, p.Missing})
		}
	}
	return gaps
}

// GapsText describes gaps for people.
func GapsText(gaps []Gap) string {
	if len(gaps) == 0 {
		return "Nothing is missing.\n"
	}
	var b strings.Builder
	b.WriteString("Missing or incomplete:\n")
	for _, g := range gaps {
		fmt.Fprintf(&b, "  %s\n    %s\n", strings.Join(g.Files, " "), text.Line(g.Reason))
	}
	return b.String()
}

func (a *Archive) index() Part {
	var b strings.Builder
	fmt.Fprintf(&b, "Report of trinas %s, written on %s at %s.\n", a.Version, a.Node, a.Time.Format(time.RFC3339))
	fmt.Fprintf(&b, "Values that may be secret are replaced by %s.\n\n", removed)
	fmt.Fprintf(&b, "%s\nFiles, with their sizes in bytes:\n", GapsText(a.Gaps()))
	for _, p := range a.parts {
		if p.Text != "" {
			fmt.Fprintf(&b, "%9d  %s\n", len(p.Text), p.Name)
		}
	}
	return Part{Name: "index.txt", Text: b.String()}
}

// Pack returns the archive as a compressed tar file. Its first file is the index.
func (a *Archive) Pack() ([]byte, error) {
	var packed bytes.Buffer
	compressed := gzip.NewWriter(&packed)
	files := tar.NewWriter(compressed)
	for _, p := range append([]Part{a.index()}, a.parts...) {
		if p.Text == "" {
			continue
		}
		escape := text.Lines // the files are read on terminals
		if path.Ext(p.Name) == ".json" {
			escape = text.JSON
		}
		content := []byte(escape(p.Text))
		err := files.WriteHeader(&tar.Header{Name: a.Name() + "/" + p.Name, Mode: 0o600, Size: int64(len(content)), ModTime: a.Time.Truncate(time.Second)})
		if err == nil {
			_, err = files.Write(content)
		}
		if err != nil {
			return nil, fmt.Errorf("pack %s: %w", p.Name, err)
		}
	}
	err := errors.Join(files.Close(), compressed.Close())
	return packed.Bytes(), err
}
