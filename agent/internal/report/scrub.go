package report

import (
	"encoding/json"
	"regexp"
	"strings"
	"sync"
)

// removed stands in the place of a value that the report must not contain.
const removed = "[removed]"

// rule finds one kind of secret in a line. The first group of its pattern is kept, and the rest of the
// match is removed.
type rule struct {
	hint    string // in lower case; lines without it skip the pattern, which is slow
	pattern *regexp.Regexp
}

// rules covers the ways in which a secret can get into a message.
var rules = sync.OnceValue(func() (all []rule) {
	const value = `(?:"[^"]*"|'[^']*'|\S+)`
	add := func(pattern string, hints ...string) {
		compiled := regexp.MustCompile(pattern)
		for _, hint := range hints {
			all = append(all, rule{hint, compiled})
		}
	}
	// Errors in trinas.toml quote the value, and a failed alert quotes the program's output.
	add(`(alert\.(?:command|mail)(?::| is in the wrong place:) ).*`, "alert.")
	add(`(put the value in quotes: ).*`, "in quotes")
	// systemd quotes what it cannot parse in a unit, such as a value of Environment= with a space.
	add(`(, ignoring: ).*`, ", ignoring: ")
	// A webhook's secret can be in any part of its URL.
	add(`(://)[^\s"]+`, "://")

	// The tokens of trinas join, of a mirror and of the web page, and keys.
	add(`(trinas1\.)[0-9a-f][\w.-]*`, "trinas1.")
	add(`(mirror-)[\w-]{43,}`, "mirror-")
	add(`()\b[A-Z2-7]{26}\b`, "")
	add(`(PRIVATE KEY-----).*`, "private key")

	// Credentials in the syntax of other programs.
	add(`(?i)((?:pass(?:word|wd|phrase)?|secret|token|key)=)`+value, "pass", "secret=", "token=", "_key=", "apikey=")
	add(`(?i)(--(?:password|secret|token) +)`+value, "--")
	add(`(?i)((?:authorization|password): ).*`, "authorization: ", "password: ")

	// The command lines of the kernel and of QEMU, which has a guest's args.
	add(`(?i)(command line(?::| parameters) ).*`, "command line")
	add(`(\b(?:kvm|qemu-system-\w+):? )-.*`, "kvm", "qemu-system-")

	// Crash dumps of Go and of the kernel show arguments and registers, which may hold any data.
	add(`(\()[{}_., ]*0x[0-9a-fx{}?_., ]*`, "0x")
	add(`(: [a-z][a-z0-9]{1,2} +)0x[0-9a-f]+$`, " 0x")
	add(`(\b(?:R[A-Z0-9]{2}|x\d+ ?): )[0-9a-f]{16}\b`, ": ")
	return all
})

// scrub removes what looks like a secret from each line of a text.
func scrub(content string) string {
	var b strings.Builder
	for line := range strings.Lines(content) {
		line, ended := strings.CutSuffix(line, "\n")
		lower := strings.ToLower(line)
		for _, r := range rules() {
			if strings.Contains(lower, r.hint) {
				line = r.pattern.ReplaceAllString(line, "${1}"+removed)
			}
		}
		b.WriteString(line)
		if ended {
			b.WriteByte('\n')
		}
	}
	return b.String()
}

var jsonString = regexp.MustCompile(`"(?:\\.|[^"\\])*"`)

// scrubJSON is scrub for each string of a JSON text, which stays valid.
func scrubJSON(content string) string {
	return jsonString.ReplaceAllStringFunc(content, func(literal string) string {
		var s string
		if json.Unmarshal([]byte(literal), &s) != nil {
			s = removed
		}
		b, _ := json.Marshal(scrub(s)) // a string can always be encoded
		return string(b)
	})
}
