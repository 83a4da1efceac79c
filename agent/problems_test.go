package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Goal: every health problem names its object. Mutes and alerts would otherwise identify it by its text.
func TestProblemsHaveObjects(t *testing.T) {
	files, found := token.NewFileSet(), 0
	check := func(node ast.Node) bool {
		literal, ok := node.(*ast.CompositeLit)
		if !ok {
			return true
		}
		var keys []string
		for _, element := range literal.Elts {
			if pair, ok := element.(*ast.KeyValueExpr); ok {
				keys = append(keys, types.ExprString(pair.Key))
			}
		}
		if slices.Contains(keys, "Severity") && slices.Contains(keys, "Check") {
			if found++; !slices.Contains(keys, "Object") {
				t.Errorf("%s: this problem has no Object", files.Position(literal.Pos()))
			}
		}
		return true
	}
	for _, root := range []string{".", "../replica"} {
		err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			// The command makes up the problems of an agent that does not answer. Nothing can mute those.
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || path == "internal/cli/base/nodetext.go" {
				return err
			}
			file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
			if err == nil {
				ast.Inspect(file, check)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if found == 0 {
		t.Error("no problem was found: has the type changed?")
	}
}
