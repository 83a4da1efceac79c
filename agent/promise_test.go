package main

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"trinas/agent/check"
	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/drill"
	"trinas/agent/ha"
	"trinas/agent/internal/cli"
	"trinas/agent/internal/problem"
	"trinas/agent/journal"
	"trinas/replica/text"
	"trinas/test/need"
)

// promised lists what the releases up to 0.7.0 offer, one item in each line. For a new release, run this on
// its commit, and merge the lines:
//
//	PROMISE=FILE go test ./agent -run TestPromise
//
// No line may be removed.
const promised = "testdata/promise"

// Goal: whatever was written against a release continues working: no command, flag, field of JSON, route of the control API, key of the
// configuration, event, problem, metric or option of the plugin is gone, and none has another type. What they do is the other tests' matter.
func TestPromise(t *testing.T) {
	have := offered(t)
	if file := os.Getenv("PROMISE"); file != "" {
		if err := os.WriteFile(file, []byte(strings.Join(have, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(promised)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(want)) {
		if _, found := slices.BinarySearch(have, strings.TrimSuffix(line, "\n")); !found {
			t.Errorf("gone, or of another type: %s", line)
		}
	}
}

// offered lists what people and programs can rely on, sorted.
func offered(t *testing.T) (all []string) {
	add := func(format string, args ...any) { all = append(all, fmt.Sprintf(format, args...)) }
	walk(cli.New(versionText(), io.Discard, io.Discard), func(cmd *cobra.Command) {
		add("command %s", cmd.CommandPath())
		cmd.Flags().VisitAll(func(f *pflag.Flag) { add("flag %s --%s %s", cmd.CommandPath(), f.Name, f.Value.Type()) })
	})
	for _, e := range journal.Events() {
		add("event %s %s", e.Name, e.ID)
	}
	for _, k := range problem.Kinds() {
		add("problem %s", k.Name)
	}
	keys(add, "", reflect.TypeFor[config.Config]())
	fields(add, "check[]", reflect.TypeFor[check.Finding]())
	fields(add, "drill", reflect.TypeFor[drill.Report]())
	fields(add, "ha status[]", reflect.TypeFor[ha.Guest]())
	fields(add, "ha advise", reflect.TypeFor[ha.Advice]())
	client := reflect.TypeFor[*control.Client]() // what commands print is what its methods return
	for m := range client.NumMethod() {
		for out := range client.Method(m).Type.NumOut() {
			fields(add, client.Method(m).Name, client.Method(m).Type.Out(out))
		}
	}
	for _, s := range []struct{ kind, files, pattern string }{
		{"route", "control/routes.go", `= "([A-Z]+ /v1/[^"]+)"`},
		{"metric", "metrics/*.go", `"(trinas_[a-z0-9_]+)"`},
	} {
		for _, pattern := range strings.Fields(s.files) {
			files, err := filepath.Glob(pattern)
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range files {
				text, err := os.ReadFile(file)
				if err != nil || strings.HasSuffix(file, "_test.go") {
					continue
				}
				for _, found := range regexp.MustCompile(s.pattern).FindAllSubmatch(text, -1) {
					add("%s %s", s.kind, bytes.TrimSpace(found[1]))
				}
			}
		}
	}
	const options = "print join ' ', keys %{PVE::Storage::Custom::TrinasPlugin->options()}"
	out, err := exec.Command("perl", "-I../plugin", "-I../plugin/t/standin", "-MPVE::Storage::Custom::TrinasPlugin", "-e", options).Output()
	if err != nil {
		need.Missing(t, fmt.Errorf("ask the plugin for its options: %w", err))
	}
	for _, option := range strings.Fields(string(out)) {
		add("plugin option %s", option)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// keys lists the configuration's keys.
func keys(add func(string, ...any), table string, t reflect.Type) {
	for i := range t.NumField() {
		f := t.Field(i)
		if f.Tag.Get("toml") == "-" {
			continue
		}
		if f.Type.Kind() == reflect.Struct {
			keys(add, table+f.Tag.Get("toml")+".", f.Type)
			continue
		}
		add("key %s%s %s", table, f.Tag.Get("toml"), f.Type.Name())
	}
}

// fields lists the fields that a type has as JSON, by their paths, with what programs see of their types.
func fields(add func(string, ...any), path string, t reflect.Type) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice || t.Kind() == reflect.Map || t.Kind() == reflect.Array {
		if t.Kind() != reflect.Pointer {
			path += "[]"
		}
		t = t.Elem()
	}
	switch {
	case t == reflect.TypeFor[text.Name](): // differs for names only that JSON cannot have
		add("json %s string", path)
	case t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		add("json %s as text", path)
	case t.Kind() == reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if name != "-" && f.IsExported() && !f.Anonymous {
				fields(add, path+"."+cmp.Or(name, f.Name), f.Type)
			}
		}
	case t.Kind() == reflect.String, t.Kind() == reflect.Bool:
		add("json %s %s", path, t.Kind())
	case t.Kind() != reflect.Interface:
		add("json %s number", path)
	}
}
