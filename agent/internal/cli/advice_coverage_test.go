package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Frequent reasons in adviceExceptions.
const (
	onlyShows    = "its commands only show the cause or the progress; the cure is outside trinas, or time"
	needsSystemd = "systemctl needs a booted system, as in make boot; trinas check only shows the cause"
)

// adviceExceptions has the advice that TestAdvice does not run, with the reason. A reason may name the
// tests that come closest.
var adviceExceptions = map[string]string{
	"address":                 "nodes need other IP addresses, and so network namespaces: TestReaddressed runs trinas node address",
	"agent-down":              needsSystemd,
	"agent-old":               needsSystemd,
	"bad-blocks":              "of its commands, trinas points mount needs libguestfs and a real image: TestPointsMount",
	"copy-bad-blocks":         "its commands only list the blocks; TestStoredMarks overwrites them, and gets a complete copy",
	"copy-differs":            "the next copy ends it, and trinas verify only looks for the cause: TestMirror_Verify",
	"copy-overdue":            "it arises only after five minutes; TestMirror runs trinas mirror revoke",
	"copy-unstartable":        "trinas mirror set --bridge needs a bridge on the machine: TestMirror_Unstartable simulates one",
	"data-lost":               "the repair is automatic, and trinas verify only lists the files",
	"disk-errors":             "read errors need FUSE: TestBadSectors_AsAnAdminSeesThem runs trinas verify --repair, TestDiskless replaces a disk, and TestBadSectors_InPool runs trinas pool rebuild",
	"disk-slow":               onlyShows,
	"election-waits":          "its advice is put together at run time, and names no command",
	"fallback-faulty":         onlyShows,
	"guests-hang":             needsSystemd,
	"guests-wait":             onlyShows,
	"ha-node-without-storage": "it needs Proxmox's ha-manager: TestRepairs_Random applies the commands to a model of it",
	"link-cut":                onlyShows,
	"link-fallback":           onlyShows,
	"link-faulty":             onlyShows,
	"log-slow":                onlyShows,
	"mirror-near-limit":       "it needs over 1,600 guests: TestMirror_NearLimit lowers the limits, and follows its advice",
	"no-majority":             onlyShows + "; TestSurvive runs the forced recovery for lost nodes",
	"no-primary":              onlyShows,
	"node-leaving":            onlyShows,
	"node-twice":              "a copy of a machine needs a network namespace: TestCloned; the advice for node-removed runs trinas wipe",
	"point-overdue":           onlyShows,
	"pool-move-stuck":         onlyShows,
	"replica-behind":          onlyShows,
	"replica-missing":         "a node must die at one moment of a rebuild, which needs virtual time: TestCluster_RebuildElsewhere",
	"restart-fails":           "its commands, such as chmod, answer refusals that only the user and the sandbox of the unit meet, as in make boot",
	"split":                   "trinas status only shows the steps, and a partition needs network namespaces: TestSurvive_OnlyACable",
	"sync-disabled":           "zfs set needs ZFS, which only make zfs-test has",
	"verify-overdue":          "it arises only after two hours: TestVerify_Overdue lets a verification end it",
	"write-surge":             "trinas points only shows the last point before the surge, and the problem ends after a day",
	"writes-maybe-lost":       "it needs a power cut: TestLostTail_SingleReplica takes the mute from the advice",
}

// Goal: no advice that names a command is left out of both adviceScenarios and adviceExceptions, and
// neither lists something that is gone. Method: the sources are searched for the places that make problems.
func TestAdvice_Coverage(t *testing.T) {
	sources, tests := readSources(t)
	advice, listed := sources.advice(), map[string]bool{}
	for _, s := range adviceScenarios {
		for _, check := range s.checks {
			listed[check] = true
		}
	}
	for check, reason := range adviceExceptions {
		listed[check] = true
		for _, test := range regexp.MustCompile(`\bTest\w+`).FindAllString(reason, -1) {
			if !strings.Contains(tests, "func "+test+"(") {
				t.Errorf("the exception for %s names %s, which does not exist", check, test)
			}
		}
	}
	for check, mayNameCommand := range advice {
		if mayNameCommand && !listed[check] {
			t.Errorf("the advice for %s may name a command: run it in one of adviceScenarios, or explain in adviceExceptions why not", check)
		}
	}
	for check := range listed {
		if !advice[check] {
			t.Errorf("%s is listed, but no such problem has advice with a command", check)
		}
	}
}

// sourceFiles are the files of agent and replica without their tests, by path.
type sourceFiles map[string]*ast.File

// readSources also returns the text of all tests.
func readSources(t *testing.T) (sources sourceFiles, tests string) {
	var all strings.Builder
	sources = sourceFiles{}
	for _, root := range []string{"agent", "replica", "test"} {
		err := filepath.WalkDir("../../../"+root, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") {
				return err
			}
			content, err := os.ReadFile(path)
			if strings.HasSuffix(path, "_test.go") {
				all.Write(content)
			} else if err == nil && root != "test" {
				sources[path], err = parser.ParseFile(token.NewFileSet(), path, content, parser.SkipObjectResolution)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return sources, all.String()
}

// adviceCommand matches the commands that advice names.
var adviceCommand = regexp.MustCompile(`\b(trinas|systemctl|journalctl|smartctl|zfs|chmod|chown|chgrp|apt|pvesh|qm) [a-z0-9-]`)

// advice returns the check of each problem, and whether its advice may name a command. Advice that is not
// a string literal may.
func (sources sourceFiles) advice() map[string]bool {
	adders, found := sources.adders(), map[string]bool{}
	for path, file := range sources {
		note := func(check, next ast.Expr) {
			name, ok := sources.text(path, check)
			if !ok {
				name = types.ExprString(check)
			}
			if literal, fixed := next.(*ast.BasicLit); name != "check" { // which is the parameter of an adder
				found[name] = found[name] || !fixed || adviceCommand.MatchString(literal.Value)
			}
		}
		ast.Inspect(file, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.CompositeLit:
				fields := map[string]ast.Expr{}
				for _, element := range node.Elts {
					if pair, ok := element.(*ast.KeyValueExpr); ok {
						fields[types.ExprString(pair.Key)] = pair.Value
					}
				}
				if fields["Severity"] != nil && fields["Check"] != nil {
					note(fields["Check"], fields["Next"])
				}
			case *ast.CallExpr:
				name := lastName(node.Fun)
				if !token.IsExported(name) {
					name = filepath.Dir(path) + name
				}
				if at, ok := adders[name]; ok && len(node.Args) > max(at.check, at.next) {
					note(node.Args[at.check], node.Args[at.next])
				}
			}
			return true
		})
	}
	return found
}

// adder has the positions of a function's parameters "check" and "next".
type adder struct{ check, next int }

// adders returns the functions that make a problem from their arguments. The name of an unexported one
// begins with its directory.
func (sources sourceFiles) adders() map[string]adder {
	found := map[string]adder{}
	for path, file := range sources {
		note := func(name string, f *ast.FuncType) {
			var params []string
			for _, field := range f.Params.List {
				for _, param := range field.Names {
					params = append(params, param.Name)
				}
			}
			if !token.IsExported(name) {
				name = filepath.Dir(path) + name
			}
			if at := (adder{slices.Index(params, "check"), slices.Index(params, "next")}); min(at.check, at.next) >= 0 {
				found[name] = at
			}
		}
		ast.Inspect(file, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.FuncDecl:
				note(node.Name.Name, node.Type)
			case *ast.AssignStmt:
				if f, ok := node.Rhs[0].(*ast.FuncLit); ok {
					note(lastName(node.Lhs[0]), f.Type)
				}
			}
			return true
		})
	}
	return found
}

// text returns the value of a string literal, or of a constant that the file at path can name.
func (sources sourceFiles) text(path string, e ast.Expr) (value string, ok bool) {
	if literal, ok := e.(*ast.BasicLit); ok {
		return strings.Trim(literal.Value, "\"`"), true
	}
	name := lastName(e)
	if name == "" {
		return "", false
	}
	for other, file := range sources {
		if other != path && !token.IsExported(name) {
			continue
		}
		ast.Inspect(file, func(node ast.Node) bool {
			if spec, is := node.(*ast.ValueSpec); is && len(spec.Values) == 1 && spec.Names[0].Name == name {
				if literal, is := spec.Values[0].(*ast.BasicLit); is {
					value, ok = sources.text(other, literal)
				}
			}
			return !ok
		})
	}
	return value, ok
}

// lastName returns "b" for the expressions b and a.b, and otherwise "".
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
