// Package text handles untrusted strings that come from users, other nodes or unknown peers: names
// of files and guests, versions, reasons, and errors that contain any of these. Line and Lines make
// such strings safe to display. Name preserves them exactly in JSON. The package must never let a
// control character through, and never lose a byte of a name.
//
// Floor 0.
package text

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Line returns s as one line that steers no terminal and hides nothing: what is not printable (strconv.IsPrint: control characters, marks of
// direction and of width, line ends, bytes that are not UTF-8) appears as Go escapes it, such as \n, \x1b, \u202e. All else stays.
func Line(s string) string { return escape(s, "", goEscape) }

// Lines is Line for a text whose line ends and tabs are meant.
func Lines(s string) string { return escape(s, "\n\t", goEscape) }

// Message is what an error says as one line, also when it is several errors (errors.Join).
func Message(s string) string { return Line(strings.ReplaceAll(s, "\n", "; ")) }

// JSON returns JSON that means the same and has nothing unprintable but its line ends: encoding/json escapes only some of it.
func JSON(s string) string {
	return escape(s, "\n", func(_ string, r rune) string {
		if high, low := utf16.EncodeRune(r); high != utf8.RuneError {
			return fmt.Sprintf(`\u%04x\u%04x`, high, low)
		}
		return fmt.Sprintf(`\u%04x`, r)
	})
}

func goEscape(raw string, r rune) string {
	if r == utf8.RuneError {
		return fmt.Sprintf(`\x%02x`, raw[0])
	}
	return strings.Trim(strconv.QuoteRune(r), "'")
}

// escape puts how in place of what is neither printable nor meant. raw is the rune's bytes; one that is no UTF-8 has utf8.RuneError.
func escape(s, meant string, how func(raw string, r rune) string) string {
	good := func(r rune, size int) bool {
		return strconv.IsPrint(r) && (r != utf8.RuneError || size > 1) || size == 1 && strings.IndexByte(meant, byte(r)) >= 0 && r < utf8.RuneSelf
	}
	var b strings.Builder
	from := 0
	for at := 0; at < len(s); {
		r, size := utf8.DecodeRuneInString(s[at:])
		if !good(r, size) {
			b.WriteString(s[from:at])
			b.WriteString(how(s[at:at+size], r))
			from = at + size
		}
		at += size
	}
	if from == 0 {
		return s
	}
	b.WriteString(s[from:])
	return b.String()
}
