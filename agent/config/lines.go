package config

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/pelletier/go-toml/v2"
)

// This file finds the line of a mistake, and explains it from what is written there.

// line is one line of the file. It serves only to locate errors.
type line struct {
	key   string // the section that it begins, or the full name of the key that it sets; may be ""
	name  string // the key as written, without its section
	value string // as written, without a comment
	text  string // the whole line
}

type lines []line

var (
	sectionLine = regexp.MustCompile(`^\s*\[+\s*([\w.-]+)\s*\]`)
	keyLine     = regexp.MustCompile(`^\s*([\w.-]+)\s*=\s*([^#]*)`)
	// quotedOrComment matches the parts of a line in which any character is allowed.
	quotedOrComment = regexp.MustCompile(`"(\\.|[^"\\])*"|'[^']*'|#.*`)
	bareValue       = regexp.MustCompile(`^[\w:/*.][\w:/*., -]{0,100}$`)
)

func splitLines(b []byte) (all lines) {
	prefix := ""
	for raw := range strings.Lines(string(b)) {
		l := line{text: raw}
		if m := sectionLine.FindStringSubmatch(raw); m != nil {
			l.key, prefix = m[1], m[1]+"."
		} else if m := keyLine.FindStringSubmatch(raw); m != nil {
			l.key, l.name, l.value = prefix+m[1], m[1], strings.TrimSpace(m[2])
		}
		all = append(all, l)
	}
	return all
}

// find returns the number of the line that sets a key, or else of one that sets a key below it or
// the table around it. It returns 0 if there is none.
func (all lines) find(key string) int {
	i := slices.IndexFunc(all, func(l line) bool { return l.key == key || strings.HasPrefix(l.key, key+".") })
	if dot := strings.LastIndexByte(key, '.'); i < 0 && dot > 0 {
		return all.find(key[:dot])
	}
	return i + 1
}

// lookalike names a character that looks like one of TOML's, as web pages and word processors insert
// them. It returns "" if the line has none.
func (l line) lookalike() string {
	for _, r := range quotedOrComment.ReplaceAllString(l.text, "") {
		switch {
		case r <= unicode.MaxASCII:
		case unicode.Is(unicode.Quotation_Mark, r):
			return fmt.Sprintf(`this line has the typographic quotation mark %c: replace each with a straight one (")`, r)
		case strings.ContainsRune("\u00a0\u2007\u202f", r):
			return "this line has a no-break space, as text from a web page can: type its spaces again"
		case unicode.IsSpace(r) || unicode.Is(unicode.Cf, r):
			return fmt.Sprintf("this line has the invisible character %U: type the line again", r)
		}
	}
	return ""
}

// misplacedDottedKey advises on a key that is written as the manual names it, such as log.limit. TOML
// allows that only above the first section, and only in a file without [log]. It returns "" for a line
// with any other key.
func (l line) misplacedDottedKey() string {
	section, name, dotted := strings.Cut(l.name, ".")
	if !dotted || !slices.Contains(knownKeys(reflect.TypeFor[Config](), ""), l.name) {
		return ""
	}
	return fmt.Sprintf("%s is in the wrong place: write %s = %s below the line [%s]", l.name, name, l.value, section)
}

// syntaxError explains an error of the TOML library by the line that it points to.
func (all lines) syntaxError(err error) error {
	const form = `write [section] or key = "value", as in trinas agent --example`
	var at *toml.DecodeError
	if !errors.As(err, &at) {
		return errors.New(": it is not valid TOML: " + form)
	}
	number, _ := at.Position()
	var l line
	if number >= 1 && number <= len(all) {
		l = all[number-1]
	}
	switch first := all.find(l.key); {
	case strings.Contains(at.Error(), "UTF-8"):
		return fmt.Errorf(":%d: this line is not UTF-8: save the file as UTF-8", number)
	case l.lookalike() != "":
		return fmt.Errorf(":%d: %s", number, l.lookalike())
	case l.key == "":
		return fmt.Errorf(":%d: this line is not valid TOML: %s", number, form)
	case first < number && all[first-1].misplacedDottedKey() != "" && l.name == "":
		return fmt.Errorf(":%d: %s", first, all[first-1].misplacedDottedKey())
	case first < number:
		return fmt.Errorf(":%d: %s is already in line %d: merge the two", number, l.key, first)
	case l.value == "":
		return fmt.Errorf(":%d: %s has no value: %s", number, l.key, form)
	case slices.Contains([]string{"true", "false", "yes", "no", "on"}, strings.ToLower(l.value)):
		return fmt.Errorf(":%d: %s: write true or false, in lower case", number, l.key)
	case bareValue.MatchString(l.value):
		return fmt.Errorf(":%d: %s: put the value in quotes: %q", number, l.key, l.value)
	}
	return fmt.Errorf(":%d: %s: the value is not valid TOML: check its quotes and brackets", number, l.key)
}
