package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Goal: every Go file that a comment or a page cites exists. A citation is the end of a path, such as
// group/lease.go.
func TestCitedFiles(t *testing.T) {
	var paths []string
	err := filepath.WalkDir("..", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && slices.Contains([]string{".git", "build", "out", "testdata"}, entry.Name()) {
			return fs.SkipDir
		}
		if ext := filepath.Ext(path); ext == ".go" || ext == ".md" {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	citation := regexp.MustCompile(`(?:^|[ (\x60])((?:[a-z0-9]+/)*[a-z0-9]\w*\.go)\b`)
	checked := 0
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(content)) {
			if filepath.Ext(path) == ".go" {
				_, line, _ = strings.Cut(line, "// ")
			}
			for _, m := range citation.FindAllStringSubmatch(line, -1) {
				checked++
				if !slices.ContainsFunc(paths, func(p string) bool { return strings.HasSuffix(p, "/"+m[1]) }) {
					t.Errorf("%s cites %s, which does not exist", path, m[1])
				}
			}
		}
	}
	if checked < 100 {
		t.Errorf("found only %d citations", checked)
	}
}
