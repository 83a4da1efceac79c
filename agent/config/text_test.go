package config

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

// inUTF16 writes text with its mark.
func inUTF16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range append([]uint16{0xfeff}, utf16.Encode([]rune(text))...) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// Goal: a file is read as other editors save it, or refused with the cause; a duration without a unit is no nanoseconds.
func TestLoad_Text(t *testing.T) {
	const clean = "data_dir = \"/srv/ä\"\n\n[load]\ninterval = \"7s\"\n[placement]\nreplace_after = 0\n"
	windows := strings.ReplaceAll(clean, "\n", "\r\n")
	for name, tc := range map[string]struct{ text, want string }{
		"clean":                   {clean, ""},
		"lines as in Windows":     {windows, ""},
		"a mark":                  {"\ufeff" + windows, ""},
		"UTF-16":                  {inUTF16(binary.LittleEndian, windows), ""},
		"UTF-16, big end first":   {inUTF16(binary.BigEndian, clean), ""},
		"UTF-16 without a mark":   {inUTF16(binary.LittleEndian, clean)[2:], "save it as UTF-8"},
		"half a character":        {inUTF16(binary.LittleEndian, clean) + "x", "save it as UTF-8"},
		"Latin-1":                 {"data_dir = \"/srv/\xe4\"\n", "UTF-8"},
		"no unit":                 {"[load]\ninterval = 60\n", `load.interval: 60 has no unit: write a number and ms, s, m, h or d in quotes, such as "60s"`},
		"no unit, in upper case":  {"[LOAD]\nINTERVAL = 60\n", `60 has no unit`},
		"an interval of no time":  {clean + "[verify]\ninterval = 0\n", ""},
		"a unit without a number": {"[load]\ninterval = \"s\"\n", "is not a duration"},
	} {
		path := filepath.Join(t.TempDir(), "trinas.toml")
		if err := os.WriteFile(path, []byte(tc.text), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := Load(path, false)
		switch {
		case tc.want == "" && (err != nil || c.DataDir != "/srv/ä" || time.Duration(c.Load.Interval) != 7*time.Second):
			t.Errorf("%s: %+v, %v", name, c, err)
		case tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want) || !strings.HasPrefix(err.Error(), path)):
			t.Errorf("%s: %v", name, err)
		}
	}
}
