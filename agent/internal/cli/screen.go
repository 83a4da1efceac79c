package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"

	"golang.org/x/term"

	"trinas/replica/text"
)

// screen is where commands write: a terminal, a file or a pipe. Whatever is written to it, nothing comes out that steers a terminal. Line ends are
// another matter: only whoever puts words together knows which are meant, so words are made from values that have none (show, say).
type screen struct {
	w        io.Writer
	terminal bool

	colour     bool        // the terminal is to show highlights
	highlights []highlight // see colour.go
}

func newScreen(w io.Writer) *screen {
	f, ok := w.(*os.File)
	terminal := ok && term.IsTerminal(int(f.Fd()))
	return &screen{w: w, terminal: terminal, colour: terminal && colourWanted()}
}

// newErrorScreen is newScreen for standard error.
func newErrorScreen(w io.Writer) *screen {
	s := newScreen(w)
	s.highlights = errorHighlights()
	return s
}

// Write takes whole characters.
func (s *screen) Write(p []byte) (int, error) {
	safe := text.Lines(string(p))
	if s.colour {
		safe = colourize(safe, s.highlights)
	}
	if _, err := io.WriteString(s.w, safe); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Sequences for terminals (ECMA-48: CUP, ED, EL).
const (
	clearScreen = "\x1b[H\x1b[J"
	clearLine   = "\r\x1b[K"
)

// steer sends one of them; elsewhere than on a terminal it does nothing.
func (s *screen) steer(sequence string) {
	if s.terminal {
		_, _ = io.WriteString(s.w, sequence) // what follows fails as well
	}
}

// say prints a line or more about values, each of which stays within its line.
func (s *screen) say(format string, values ...any) error {
	_, err := fmt.Fprintf(s, format, clean(values)...)
	return err
}

// json prints a value as JSON: in one line, or with indent over several.
func (s *screen) json(v any, indent bool) error {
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

// shown is what a command has to show, in JSON and in words.
type shown struct {
	value any
	words func() string
}

// show has words describe a value, of which they get a copy whose every text is one line without control characters.
func show[T any](value T, words func(T) string) shown {
	return shown{value, func() string { return words(clean(value)) }}
}

// say is show for a sentence about some values.
func say(value any, format string, values ...any) shown {
	return shown{value, func() string { return fmt.Sprintf(format, clean(values)...) }}
}

// clean copies a value, with text.Line for each text in it that can be reached, and for what errors say.
func clean[T any](value T) T {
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
