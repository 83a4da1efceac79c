package report

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/config"
)

// secretLines are messages in which "5ec2e7", or the same in upper case, is part of a secret.
func secretLines() []string {
	return []string{
		"trinas join 192.0.2.1:7370 --token 5ec2e7",
		"the token trinas1.5ec2e7aa.0123 was refused",
		"mirror-5ec2e7" + strings.Repeat("-", 37),
		"login with 5EC2E7AAAAAAAAAAAAAAAAAAAA",
		`Post "https://hooks.example.org/services/5ec2e7": timeout`,
		"smtps://ops:5ec2e7@mail.example.org",
		`-----BEGIN PRIVATE KEY-----\nMC4C5ec2e7`,
		"mount -o user=a,pass=5ec2e7",
		`cipassword="a 5ec2e7"`,
		"API_KEY=5ec2e7",
		"override.conf:2: Invalid environment assignment, ignoring: 5ec2e7",
		"Authorization: Bearer 5ec2e7",
		"Kernel command line: netroot=iscsi:me:5ec2e7@192.0.2.9",
		"qm start: kvm: -object secret,id=a,data=5ec2e7: invalid",
		"trinas/replica.f({0xc000, 0x5ec2e7?, 0x20}, 0x1)",
		"trinas/agent.g({_, _}, {{0x5ec2e7, 0xb}, ...})",
		"trinas: r12    0x5ec2e7",
		"kernel: RAX: 00000000005ec2e7 RBX: 5ec2e70000000000",
	}
}

func checkNoSecret(t *testing.T, content string) {
	t.Helper()
	if strings.Contains(strings.ToLower(content), "5ec2e7") {
		t.Errorf("a secret is left in %s", content)
	}
}

func TestScrub(t *testing.T) {
	for _, line := range secretLines() {
		checkNoSecret(t, scrub(line))
		encoded, _ := JSON(map[string]string{"error": line})
		checkNoSecret(t, scrubJSON(encoded))
	}
	const harmless = `volume vms: image images/100/vm-100-disk-0.raw has bad blocks err="read /srv/trinas: input/output error"
the token was refused: run trinas token; set alert.mail or alert.command in trinas.toml
config-implausible: key="resync.rate" address=192.0.2.1:7370 event=mirror-overdue
#	0x4a2b1c	trinas/replica/wal.(*Log).sync+0x3c	trinas/replica/wal/log.go:12
pve-qemu-kvm: 10.0.2-4
`
	if got := scrub(harmless); got != harmless {
		t.Errorf("scrub has changed harmless lines:\n%s", got)
	}
}

// Goal: a mistake in trinas.toml reveals no secret, neither in the list of settings nor in the agent's
// error, which reaches the journal and the health.
func TestScrub_BrokenConfiguration(t *testing.T) {
	for _, content := range []string{
		"[alert]\ncommand = notify 5ec2e7",
		"[ha]\ncommand = notify 5ec2e7",
		"[ha]\nalert.command = \"notify 5ec2e7\"",
		"[alert]\nmail = \"ops:5ec2e7@example.org\"",
		"[alert]\ncomand = \"notify 5ec2e7\"",
		"[alert]\ncommand = [\"notify\", \"5ec2e7\"]",
		"[alert]\ncommand = \"notify \"5ec2e7\"\"",
	} {
		file := filepath.Join(t.TempDir(), "trinas.toml")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := config.Load(file, false)
		if err == nil {
			err = c.Alert.Validate()
		}
		if err == nil {
			t.Fatalf("%q was accepted", content)
		}
		checkNoSecret(t, scrub(err.Error()))
		s, err := readSettings(t.Context(), file)
		listed, _ := s.text()
		checkNoSecret(t, listed+Missing("", err).Missing)
	}
}

// Goal: no input breaks the parsers, and scrubbed JSON stays valid.
func FuzzParsers(f *testing.F) {
	for _, line := range append(secretLines(), `{"MESSAGE":[104,255,10],"PRIORITY":null}`, `{"MESSAGE":["a","b"]}`, "trinas: a\n\tpath\n", `a.b="\"`) {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, input string) {
		if encoded, _ := JSON([]string{input}); !json.Valid([]byte(scrubJSON(encoded))) {
			t.Errorf("invalid JSON: %s", scrubJSON(encoded))
		}
		for _, line := range journalLines(input) {
			if strings.Count(line, "\n") != 1 {
				t.Errorf("an entry is not one line: %q", line)
			}
		}
		for line := range strings.SplitSeq(storageText(input), "\n") {
			if !strings.Contains(input, line) {
				t.Errorf("storage.cfg has no line %q", line)
			}
		}
		if s, err := parseSettings([]byte(input)); err == nil {
			if _, err := s.text(); err != nil {
				t.Error(err)
			}
		}
	})
}
