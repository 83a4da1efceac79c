package config

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"unicode/utf16"

	"github.com/pelletier/go-toml/v2"
)

// DecodeText gives a file's text in UTF-8 without a mark. Editors on Windows put one in front, and may write UTF-16. Its errors begin with ": ", to
// stand behind the file's name.
func DecodeText(b []byte) ([]byte, error) {
	if rest, ok := bytes.CutPrefix(b, []byte("\xef\xbb\xbf")); ok {
		return rest, nil
	}
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, []byte("\xff\xfe")):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte("\xfe\xff")):
		order = binary.BigEndian
	case bytes.IndexByte(b, 0) >= 0:
		return nil, errors.New(": it has zero bytes, like UTF-16 without a byte order mark: save it as UTF-8")
	default:
		return b, nil
	}
	b = b[2:]
	if len(b)%2 != 0 {
		return nil, errors.New(": it is UTF-16 and ends within a character: save it as UTF-8")
	}
	units := make([]uint16, len(b)/2)
	for i := range units {
		units[i] = order.Uint16(b[2*i:])
	}
	return []byte(string(utf16.Decode(units))), nil
}

// checkUnits refuses a duration that is written as a number: TOML's decoder would take 60 for 60 nanoseconds.
func checkUnits(b []byte) error {
	var values map[string]any
	if err := toml.Unmarshal(b, &values); err != nil {
		return fmt.Errorf(": %w", err)
	}
	return checkUnitsOf(reflect.TypeFor[Config](), values, "")
}

func checkUnitsOf(t reflect.Type, values map[string]any, above string) error {
	for key, value := range values {
		field, ok := t.FieldByNameFunc(func(name string) bool { // the decoder looks past upper and lower case
			f, _ := t.FieldByName(name)
			return strings.EqualFold(f.Tag.Get("toml"), key)
		})
		if !ok {
			continue
		}
		if inner, ok := value.(map[string]any); ok {
			if err := checkUnitsOf(field.Type, inner, above+key+"."); err != nil {
				return err
			}
		}
		if number, ok := value.(int64); ok && number != 0 && field.Type == reflect.TypeFor[Duration]() {
			return fmt.Errorf(": %s%s: %d has no unit: write a number and ms, s, m or h in quotes, such as \"%[3]ds\"", above, key, number)
		}
	}
	return nil
}
