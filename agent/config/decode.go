package config

import (
	"bytes"
	"cmp"
	"encoding"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"trinas/replica/text"
)

// The TOML library's errors name Go types and parser states. This file therefore checks the keys
// and the types of their values itself, before the library stores them.

// parse decodes b over c. Its errors begin with ":line: key: " (or ": " when there is no place).
func parse(b []byte, c *Config) error {
	b, err := DecodeText(b)
	if err != nil {
		return err
	}
	lines := splitLines(b)
	var values map[string]any
	if err := toml.Unmarshal(b, &values); err != nil {
		return lines.syntaxError(err)
	}
	if bad := checkTable(reflect.TypeFor[Config](), values, ""); len(bad) > 0 {
		first := slices.MinFunc(bad, func(a, b badKey) int { return lines.find(a.key) - lines.find(b.key) })
		if line := lines.find(first.key); line > 0 {
			if l := lines[line-1]; l.key != l.name { // it is in a section
				first.message = cmp.Or(l.misplacedDottedKey(), first.message)
			}
			return fmt.Errorf(":%d: %s", line, first.message)
		}
		return fmt.Errorf(": %s", first.message)
	}
	if err := toml.NewDecoder(bytes.NewReader(b)).DisallowUnknownFields().Decode(c); err != nil {
		return lines.syntaxError(err)
	}
	return nil
}

// badKey is a key that is unknown, or whose value has the wrong form.
type badKey struct{ key, message string }

// maxBadKeys bounds the search in one table. Only one key is reported, and advice takes time.
const maxBadKeys = 50

// checkTable compares the values of a TOML table with the struct that is to hold them. prefix is
// the table's name and a dot.
func checkTable(table reflect.Type, values map[string]any, prefix string) (bad []badKey) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if len(bad) >= maxBadKeys {
			break
		}
		key := prefix + name
		t := typeOfKey(table, name)
		inner, isTable := values[name].(map[string]any)
		switch {
		case t == nil:
			bad = append(bad, badKey{key, fmt.Sprintf("unknown key %q: %s", key, adviseKey(key, name))})
		case isTable && t.Kind() == reflect.Struct:
			bad = append(bad, checkTable(t, inner, key+".")...)
		default:
			if err := checkValue(key, t, values[name]); err != nil {
				bad = append(bad, badKey{key, fmt.Sprintf("%s: %v", key, err)})
			}
		}
	}
	return bad
}

// typeOfKey returns the type of a key in a table, or nil. Like the decoder, it ignores case.
func typeOfKey(table reflect.Type, name string) reflect.Type {
	for f := range table.Fields() {
		if tag := f.Tag.Get("toml"); tag != "-" && strings.EqualFold(tag, name) {
			if f.Type.Kind() == reflect.Pointer {
				return f.Type.Elem()
			}
			return f.Type
		}
	}
	return nil
}

// knownKeys lists the keys and sections below a table, with their full names.
func knownKeys(table reflect.Type, prefix string) (keys []string) {
	for f := range table.Fields() {
		if tag := f.Tag.Get("toml"); tag != "-" {
			keys = append(keys, prefix+tag)
			if f.Type.Kind() == reflect.Struct {
				keys = append(keys, knownKeys(f.Type, prefix+tag+".")...)
			}
		}
	}
	return keys
}

// adviseKey says what to do about an unknown key, which may be mistyped or in the wrong section.
// name is the key without its section.
func adviseKey(key, name string) string {
	known := knownKeys(reflect.TypeFor[Config](), "")
	if near := text.Closest(key, known); len(near) > 0 && near[0] != key {
		return fmt.Sprintf("did you mean %s?", text.List(near, "or"))
	}
	known = slices.DeleteFunc(known, func(k string) bool { return k != name && !strings.HasSuffix(k, "."+name) })
	if len(known) == 1 {
		if section, _, ok := strings.Cut(known[0], "."); ok {
			return fmt.Sprintf("move it to the section [%s]", section)
		}
		return "move it above the first section"
	}
	return "correct it or remove the line (known keys: trinas agent --example)"
}

// checkValue reports a value that a key of the type t cannot hold.
func checkValue(key string, t reflect.Type, value any) error {
	s, isString := value.(string)
	number, isNumber := value.(int64)
	_, isBool := value.(bool)
	list, isList := value.([]any)
	reader, readsText := reflect.New(t).Interface().(encoding.TextUnmarshaler)
	var ok bool
	var want string
	switch {
	case t == reflect.TypeFor[Size]() && strings.HasSuffix(strings.TrimSpace(s), perSecond) && !strings.HasSuffix(strings.ToLower(key), "rate"):
		return fmt.Errorf("%q is a rate, but this key is a size: remove %q", s, perSecond)
	case isString && readsText:
		return reader.UnmarshalText([]byte(s))
	case t == reflect.TypeFor[Size]():
		ok, want = isNumber, `a size in quotes, such as "8G"`
	case t == reflect.TypeFor[Duration]() && number != 0: // the decoder would take nanoseconds
		return fmt.Errorf("%d has no unit: write a number and ms, s, m, h or d in quotes, such as \"%[1]ds\"", number)
	case t == reflect.TypeFor[Duration]():
		ok, want = isNumber, `a duration in quotes, such as "30s" or "7d"`
	case t.Kind() == reflect.Struct:
		want = fmt.Sprintf("a section: write [%s] on a line of its own, and its keys below", key)
	case t.Kind() == reflect.Slice:
		ok = isList && !slices.ContainsFunc(list, func(v any) bool { _, ok := v.(string); return !ok })
		want = `a list of texts in quotes, such as ["one", "two"]`
	case t.Kind() == reflect.Bool:
		ok, want = isBool, "true or false, without quotes"
	case t.Kind() == reflect.Int:
		ok, want = isNumber, "a whole number, without quotes"
	case strings.HasSuffix(key, ".listen"):
		ok, want = isString, `an address in quotes, such as "127.0.0.1:PORT" or ":PORT"`
	default:
		ok, want = isString, "text in quotes"
	}
	if !ok {
		return fmt.Errorf("must be %s", want)
	}
	return nil
}
