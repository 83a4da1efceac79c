package text

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Name is the name of a file, or a path of such names: any bytes. JSON has UTF-8 only, so there a name that is something else has a slash before
// it, bytes that are not UTF-8 as %XX, and % as %25:
//
//	a\xff                 /a%FF
//	images/100/a\xff.raw  images/100//a%FF.raw
//
// All other names are as they are. None can be taken for such a one, since no name has a slash; and a directory, a slash and what JSON has for a name in it make
// a path that is right.
type Name string

// ParseName reads what MarshalText writes. It also takes names as they are.
func ParseName(s string) Name {
	parts := strings.Split(s, "/")
	out := parts[:0]
	for i := 0; i < len(parts); i++ {
		if parts[i] == "" && i+1 < len(parts) {
			if raw, ok := unescapeName(parts[i+1]); ok {
				out = append(out, raw)
				i++
				continue
			}
		}
		out = append(out, parts[i])
	}
	return Name(strings.Join(out, "/"))
}

// MarshalText is encoding.TextMarshaler's.
func (n Name) MarshalText() ([]byte, error) {
	if utf8.ValidString(string(n)) {
		return []byte(n), nil
	}
	parts := strings.Split(string(n), "/")
	for i, part := range parts {
		if !utf8.ValidString(part) {
			parts[i] = "/" + escapeName(part)
		}
	}
	return []byte(strings.Join(parts, "/")), nil
}

// UnmarshalText is encoding.TextUnmarshaler's.
func (n *Name) UnmarshalText(b []byte) error {
	*n = ParseName(string(b))
	return nil
}

func escapeName(name string) string {
	var b strings.Builder
	for at := 0; at < len(name); {
		r, size := utf8.DecodeRuneInString(name[at:])
		if r == utf8.RuneError && size == 1 || r == '%' {
			fmt.Fprintf(&b, "%%%02X", name[at])
		} else {
			b.WriteString(name[at : at+size])
		}
		at += size
	}
	return b.String()
}

// unescapeName undoes escapeName; ok is false for what it cannot have written.
func unescapeName(text string) (name string, ok bool) {
	var b strings.Builder
	for {
		plain, rest, more := strings.Cut(text, "%")
		b.WriteString(plain)
		if !more {
			return b.String(), !utf8.ValidString(b.String())
		}
		if len(rest) < 2 {
			return "", false
		}
		n, err := strconv.ParseUint(rest[:2], 16, 8)
		if err != nil {
			return "", false
		}
		b.WriteByte(byte(n))
		text = rest[2:]
	}
}
