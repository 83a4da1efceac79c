package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// codeLine is a line of a Markdown code block. An indented block has no language.
type codeLine struct{ language, text string }

// splitMarkdown separates a page's code blocks from the rest of its text.
func splitMarkdown(page string) (prose string, blocks []codeLine) {
	var text strings.Builder
	fenced, language, afterText := false, "", false
	for line := range strings.Lines(page) {
		info, fence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case fence:
			fenced, language = !fenced, info
		case fenced:
			blocks = append(blocks, codeLine{language, line})
		case strings.HasPrefix(line, "    ") && !afterText:
			blocks = append(blocks, codeLine{"", line})
		default:
			text.WriteString(line)
			afterText = strings.TrimSpace(line) != ""
		}
	}
	return text.String(), blocks
}

// markdownAnchors returns the anchors that GitHub gives to the headings of a page.
func markdownAnchors(page string) (anchors []string) {
	prose, _ := splitMarkdown(page)
	punctuation := regexp.MustCompile(`[^\pL\pN_ -]`)
	seen := map[string]int{}
	for _, m := range regexp.MustCompile(`(?m)^#+ +(.+)$`).FindAllStringSubmatch(prose, -1) {
		anchor := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprintf("%s-%d", anchor, seen[anchor]-1)
		}
		anchors = append(anchors, anchor)
	}
	return anchors
}

// markdownLinks returns the targets of a page's links, except for URLs.
func markdownLinks(page string) (targets []string) {
	prose, _ := splitMarkdown(page)
	prose = regexp.MustCompile("`[^`]+`").ReplaceAllString(prose, "code")
	for _, m := range regexp.MustCompile(`(?m)\]\(([^)\s]+)\)|^\[[^]]+\]: +(\S+)`).FindAllStringSubmatch(prose, -1) {
		if target := m[1] + m[2]; !strings.Contains(target, ":") {
			targets = append(targets, target)
		}
	}
	return targets
}

// followLink reports whether the target of a link in the file exists, including its anchor.
func followLink(file, target string) error {
	path, anchor, _ := strings.Cut(target, "#")
	if path != "" {
		file = filepath.Join(filepath.Dir(file), path)
	}
	if anchor == "" {
		_, err := os.Stat(file)
		return err
	}
	page, err := os.ReadFile(file)
	if err == nil && !slices.Contains(markdownAnchors(string(page)), anchor) {
		return fmt.Errorf("%s has no such heading", file)
	}
	return err
}

// Goal: every relative link in every Markdown file of the repository leads to a file, and to a
// heading if it has an anchor.
func TestManual_Links(t *testing.T) {
	links := 0
	err := filepath.WalkDir("..", func(file string, entry fs.DirEntry, err error) error {
		if err == nil && (file == "../build" || file == "../.git") && entry.IsDir() {
			return fs.SkipDir
		}
		if err != nil || filepath.Ext(file) != ".md" {
			return err
		}
		page, err := os.ReadFile(file)
		for _, target := range markdownLinks(string(page)) {
			if err := followLink(file, target); err != nil {
				t.Errorf("%s: link to %s: %v", file, target, err)
			}
			links++
		}
		return err
	})
	if err != nil || links < 100 {
		t.Errorf("found %d links: %v", links, err)
	}
	for _, target := range []string{"nothing.md", "#nothing", "docs/limits.md#nothing"} {
		if followLink("../README.md", target) == nil {
			t.Errorf("a link to %s was accepted", target)
		}
	}
}

// Goal: the README, which is the manual's table of contents, links to every page.
func TestManual_Contents(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	pages, err := filepath.Glob("../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	links := markdownLinks(string(readme))
	for _, page := range pages {
		if !slices.Contains(links, strings.TrimPrefix(page, "../")) {
			t.Errorf("README.md does not link to %s", page)
		}
	}
}
