package config

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
)

// validated reads a file's text as the agent does.
func validated(file string) (Config, error) {
	c := Default()
	c.Node.Name = "n1"
	if err := parse([]byte(file), &c); err != nil {
		return c, err
	}
	return c, c.Validate()
}

// setting is a file that sets one key, in its second line.
func setting(key, value string) string {
	if section, name, ok := strings.Cut(key, "."); ok {
		return fmt.Sprintf("[%s]\n%s = %s\n", section, name, value)
	}
	return fmt.Sprintf("\n%s = %s\n", key, value)
}

// Goal: whatever value a key or a section is given, an error is one line that names the key, and
// has no Go type and none of the library's terms.
func TestParse_WrongTypes(t *testing.T) {
	jargon := regexp.MustCompile(`config\.|toml:|\b(struct|u?int(64)?|float(64)?|bool|string|slice|interface|decode|U\+\w+)\b|strconv|%!`)
	for _, key := range knownKeys(reflect.TypeFor[Config](), "") {
		refused := 0
		values := []string{`"x"`, `7`, `-7`, `true`, `["x"]`, `1.5`, `nan`, `[1]`, `[["x"]]`, `[{a = 1}]`, `{a = 1}`, `2026-01-01`,
			`12:00:00`, `99999999999999999999`, `8G`, `:7371`, `yes`, `"x`, `[`, ``}
		for _, value := range values {
			_, err := validated(setting(key, value))
			if err == nil {
				continue
			}
			refused++
			if s := err.Error(); jargon.MatchString(s) || strings.Contains(s, "\n") || !strings.Contains(s, key) && !strings.HasPrefix(s, ":") {
				t.Errorf("%s = %s: %s", key, value, s)
			}
		}
		if refused < len(values)-2 {
			t.Errorf("%s takes %d of the values", key, len(values)-refused)
		}
		for _, file := range []string{"[" + key + ".x]\n", "[[" + key + "]]\n"} {
			if _, err := validated(file); err == nil || jargon.MatchString(err.Error()) || !strings.HasPrefix(err.Error(), ":1: ") {
				t.Errorf("%q: %v", file, err)
			}
		}
	}
}

// Goal: the usual mistakes are explained with their line and their fix.
func TestParse_Advice(t *testing.T) {
	for file, want := range map[string]string{
		"[log]\nlimit = 8G # big\n":             `:2: log.limit: put the value in quotes: "8G"`,
		"[verify]\r\ninterval = 7d\r\n":         `:2: verify.interval: put the value in quotes: "7d"`,
		"[metrics]\nlisten = :7371":             `:2: metrics.listen: put the value in quotes: ":7371"`,
		"[metrics]\nlisten = 7371":              `:2: metrics.listen: must be an address in quotes`,
		"[log]\nlimit = 1.5\n":                  `:2: log.limit: must be a size in quotes`,
		"[log]\nlimit = \"8G/s\"\n":             `:2: log.limit: "8G/s" is a rate`,
		"\nlog = {limit = true}\n":              `:2: log.limit: must be a size in quotes`,
		"[verify]\nrepair = \"yes\"\n":          `:2: verify.repair: must be true or false`,
		"[verify]\nrepair = False\n":            `:2: verify.repair: write true or false`,
		"[resync]\nrat = 1\n[log]\nx = 1\n":     `:2: unknown key "resync.rat": did you mean resync.rate?`,
		"[ha]\ndata_dir = \"/x\"\n":             `:2: unknown key "ha.data_dir": move it above the first section`,
		"advertise = \"192.0.2.1\"\n":           `:1: unknown key "advertise": move it to the section [peer]`,
		"[log]\n[peer]\n[log]\n":                `:3: log is already in line 1`,
		"[log]\ncache = 1\ncache = 2\n":         `:3: log.cache is already in line 2`,
		"[log]\n[ha]\nlog.large_once = false\n": `:3: log.large_once is in the wrong place: write large_once = false below the line [log]`,
		"log.large_once = false\n[log]\n":       `:1: log.large_once is in the wrong place: write large_once = false below the line [log]`,
		"[log]\nlog.limit = \"8G\"\n":           `:2: log.limit is in the wrong place: write limit = "8G" below`,
		"log.limit = 1.5\n":                     `:1: log.limit: must be a size in quotes`,
		"log_level = “info”\n":                  `:1: this line has the typographic quotation mark “`,
		"log_level = \"info” # a\n":             `:1: this line has the typographic quotation mark ”`,
		"log_level\u00a0= \"info\"\n":           `:1: this line has a no-break space`,
		"[log]\n\u200b\n":                       `:2: this line has the invisible character U+200B`,
		"log_level = info # “a”\n":              `:1: log_level: put the value in quotes`,
		"[log\n":                                `:1: this line is not valid TOML`,
		"[verify]\ninterval = \"400d\"\n":       `verify.interval = 400d: must be from 1h to 365d, or "0" for never`,
		"[metrics]\nlisten = \"host:7371\"":     `metrics.listen = "host:7371": must be "IP:port"`,
	} {
		if _, err := validated(file); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: %v, want %s", file, err, want)
		}
	}
}

// Goal: the short forms of sizes, rates, durations and addresses mean the same as the long ones.
func TestParse_ShortForms(t *testing.T) {
	for _, tt := range [][3]string{
		{"log.limit", `"8G"`, `"8GiB"`}, {"log.limit", `"0.5T"`, `549755813888`}, {"resync.rate", `"100M/s"`, `"100MiB"`},
		{"verify.interval", `"2w"`, `"336h"`}, {"placement.replace_after", `"1d12h"`, `"36h"`},
		{"metrics.listen", `":7371"`, `"0.0.0.0:7371"`}, {"metrics.listen", `"localhost"`, `"127.0.0.1:7371"`},
		{"web.listen", `"*:8443"`, `"0.0.0.0:8443"`}, {"web.listen", `"::1"`, `"[::1]:7372"`},
		{"peer.listen", `":7000"`, `"0.0.0.0:7000"`}, {"peer.advertise", `"192.0.2.1"`, `"192.0.2.1:7370"`},
		{"peer.advertise", `":7370"`, `""`}, {"nfs.listen", `":2049"`, `["0.0.0.0:2049"]`},
		{"nfs.listen", `["localhost", "[2001:db8::1]"]`, `["127.0.0.1:2049", "[2001:db8::1]:2049"]`},
		{"log_level", `"INFO"`, `"info"`}, {"log_level", `"Warning"`, `"warn"`}, {"nfs.portmap", `"Off"`, `"off"`},
		{"peer.fallback", `["192.0.2.1", "corosync"]`, `["192.0.2.1:7370", "corosync"]`},
	} {
		short, err := validated(setting(tt[0], tt[1]))
		long, err2 := validated(setting(tt[0], tt[2]))
		if err != nil || err2 != nil || !reflect.DeepEqual(short, long) {
			t.Errorf("%s = %s: %v, %v\n%+v\n%+v", tt[0], tt[1], err, err2, short, long)
		}
	}
	c, err := validated("[peer]\nlisten = \":7000\"\nadvertise = \"192.0.2.1\"\n[verify]\ninterval = \"3d\"\n")
	if err != nil || c.Peer.Advertise != "192.0.2.1:7000" || time.Duration(c.Verify.Interval) != 72*time.Hour {
		t.Errorf("%+v, %v", c, err)
	}
}
