package preflight

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// Goal: the test has the real unit's user and sandbox, follows drop-ins, and never starts an unknown program.
func TestParseUnit(t *testing.T) {
	shipped, err := os.ReadFile("../../../systemd/trinas.service")
	must(t, err)
	with := func(dropIn string) *Unit {
		return parseUnit([]byte(string(shipped) + "\n# override.conf\n[Service]\n" + dropIn))
	}
	u := with("ProtectHome=no\nExecStart=\nExecStart=/usr/bin/trinas agent \\\n --config /etc/x.toml\n")
	if u == nil || strings.Join(u.command, " ") != "/usr/bin/trinas agent --config /etc/x.toml" {
		t.Fatalf("%+v", u)
	}
	for _, want := range []string{"User=trinas", "ProtectHome=yes", "BindReadOnlyPaths=/etc:/etc:norbind"} {
		if !slices.Contains(u.properties[:len(u.properties)-1], want) {
			t.Errorf("%s is missing in %q", want, u.properties)
		}
	}
	if all := strings.Join(u.properties, " "); !strings.HasSuffix(all, "ProtectHome=no") || strings.Contains(all, "Directory") {
		t.Errorf("the drop-in must come last, and the agent's directories must be left alone: %s", all)
	}
	if all := strings.Join(with("Environment=AUTH=Bearer abc 100% \"TRINAS_X=a b\"\n").properties, "|"); strings.Contains(all, "abc") ||
		!strings.Contains(all, "|Environment=TRINAS_DATA_SOCKET=/") || !strings.HasSuffix(all, `|Environment="TRINAS_X=a b"`) {
		t.Errorf("only the agent's own variables may be passed on: %s", all)
	}
	for _, dropIn := range []string{"ExecStart=\nExecStart=/usr/local/bin/wrapper agent\n", "ExecStart=\nExecStart=/usr/bin/trinas agent $FLAGS\n", "ExecStart=\n", "BindPaths=%S/x\n"} {
		if u := with(dropIn); u != nil {
			t.Errorf("%q is imitated as %+v", dropIn, u)
		}
	}
}

func FuzzParseUnit(f *testing.F) {
	f.Add("[Service]\nUser=trinas\nExecStart=/usr/bin/trinas agent\n")
	f.Add("[Service]\nExecStart=-/usr/bin/trinas \\\n")
	f.Fuzz(func(t *testing.T, files string) {
		if u := parseUnit([]byte(files)); u != nil && (!strings.HasSuffix(u.command[0], "/trinas") || u.command[1] != "agent") {
			t.Errorf("would run %q", u.command)
		}
	})
}
