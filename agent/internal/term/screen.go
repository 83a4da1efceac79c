// Package term writes the output of commands, and asks their questions.
//
// No name that a user has chosen must ever reach a terminal as a control sequence. Floor 1.
package term

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"

	"trinas/replica/text"
)

// Screen is where commands write: a terminal, a file or a pipe. It escapes everything that could control
// a terminal, except for line ends. Only the code that formats a text knows which of those are intended,
// so it formats values that have none (Show, Say).
type Screen struct {
	Raw        io.Writer
	IsTerminal bool

	colour     bool        // the terminal is to show highlights
	Highlights []Highlight // see colour.go
}

// NewScreen returns the screen that writes to w.
func NewScreen(w io.Writer) *Screen {
	terminal := IsTerminal(w)
	return &Screen{Raw: w, IsTerminal: terminal, colour: terminal && colourWanted()}
}

// NewErrorScreen is NewScreen for standard error.
func NewErrorScreen(w io.Writer) *Screen {
	s := NewScreen(w)
	s.Highlights = errorHighlights()
	return s
}

// Write escapes p, which must not end within a character.
func (s *Screen) Write(p []byte) (int, error) {
	safe := text.Lines(string(p))
	if s.colour {
		safe = Colourize(safe, s.Highlights)
	}
	if _, err := io.WriteString(s.Raw, safe); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Sequences for terminals (ECMA-48: CUP, ED, EL).
const (
	ClearScreen = "\x1b[H\x1b[J"
	ClearLine   = "\r\x1b[K"
)

// Control sends one of these sequences. It does nothing unless the screen is a terminal.
func (s *Screen) Control(sequence string) {
	if s.IsTerminal {
		_, _ = io.WriteString(s.Raw, sequence) // the next write fails too, and reports it
	}
}

// Printf is like fmt.Fprintf, but keeps each value within one line.
func (s *Screen) Printf(format string, values ...any) error {
	_, err := fmt.Fprintf(s, format, Clean(values)...)
	return err
}

// JSON prints a value as JSON: in one line, or with indent over several.
func (s *Screen) JSON(v any, indent bool) error {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	if indent {
		enc.SetIndent("", "  ")
	}
	if err := enc.Encode(v); err != nil {
		return err
	}
	_, err := io.WriteString(s, text.JSON(b.String()))
	return err
}

// Result is the result of a command: a value for --json, and its description for people.
type Result struct {
	Value any
	Text  func() string
}

// Show returns a result that words describes. words gets a copy of the value in which every string is
// one line without control characters.
func Show[T any](value T, words func(T) string) Result {
	return Result{value, func() string { return words(Clean(value)) }}
}

// Say is Show for a result that one sentence describes.
func Say(value any, format string, values ...any) Result {
	return Result{value, func() string { return fmt.Sprintf(format, Clean(values)...) }}
}

// Clean returns a deep copy of a value, with text.Line applied to all its exported strings and errors.
func Clean[T any](value T) T {
	out := reflect.New(reflect.TypeFor[T]()).Elem()
	out.Set(cleaned(reflect.ValueOf(&value).Elem()))
	return out.Interface().(T)
}

func cleaned(v reflect.Value) reflect.Value {
	out := reflect.New(v.Type()).Elem()
	out.Set(v)
	switch v.Kind() {
	case reflect.String:
		out.SetString(text.Line(v.String()))
	case reflect.Pointer:
		if !v.IsNil() {
			out.Set(reflect.New(v.Type().Elem()))
			out.Elem().Set(cleaned(v.Elem()))
		}
	case reflect.Interface:
		if err, ok := v.Interface().(error); ok && !v.IsNil() {
			if plain := reflect.ValueOf(errors.New(text.Message(err.Error()))); plain.Type().AssignableTo(v.Type()) {
				out.Set(plain)
			}
		} else if !v.IsNil() {
			out.Set(cleaned(v.Elem()))
		}
	case reflect.Slice:
		if !v.IsNil() {
			out.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		}
		for i := range v.Len() {
			out.Index(i).Set(cleaned(v.Index(i)))
		}
	case reflect.Array:
		for i := range v.Len() {
			out.Index(i).Set(cleaned(v.Index(i)))
		}
	case reflect.Map:
		if !v.IsNil() {
			out.Set(reflect.MakeMapWithSize(v.Type(), v.Len()))
		}
		for key, value := range v.Seq2() {
			out.SetMapIndex(cleaned(key), cleaned(value))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				out.Field(i).Set(cleaned(v.Field(i)))
			}
		}
	}
	return out
}
