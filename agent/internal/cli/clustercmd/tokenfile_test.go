package clustercmd

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/internal/cli/clitest"
)

// Goal: trinas join takes its token from a file or from standard input as well, also in the line that trinas token prints, and says in one
// line what is wrong with it.
func TestJoin_TokenFile(t *testing.T) {
	var asked struct{ Address, Token string }
	socket := clitest.StandIn(t, func(w http.ResponseWriter, r *http.Request) {
		if err := json.NewDecoder(r.Body).Decode(&asked); err != nil {
			t.Error(err)
		}
		_, _ = io.WriteString(w, "{}")
	})
	join := func(in string, args ...string) error {
		asked.Token = ""
		cmd := clitest.NewTree(io.Discard, io.Discard)
		cmd.SetIn(strings.NewReader(in))
		cmd.SetArgs(append([]string{"join", "192.0.2.1:7370", "--socket", socket}, args...))
		return cmd.ExecuteContext(t.Context())
	}
	file := filepath.Join(t.TempDir(), "token")
	for _, tt := range []struct{ text, want string }{{"SECRET\n", "SECRET"}, {"trinas join 192.0.2.1:7370 --token SECRET\n", "SECRET"}, {" \n", ""},
		{"\ufeffSECRET\r\n\r\n", "SECRET"}, {"\xff\xfeS\x00E\x00C\x00\n\x00", "SEC"}, {"S\x00E\x00C\x00", ""}, {"trinas join 192.0.2.1:7370 --token SECRET --witness\r\n", ""}} {
		if err := os.WriteFile(file, []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, from := range []string{file, "-"} {
			if err := join(tt.text, "--token-file", from); asked.Token != tt.want || (err == nil) != (tt.want != "") {
				t.Errorf("%q from %s: token %q, %v", tt.text, from, asked.Token, err)
			}
		}
	}
	if err := join("trinas join 192.0.2.1:7370 --token SECRET --witness\n", "--token-file", "-", "--witness"); err != nil || asked.Token != "SECRET" {
		t.Errorf("a witness's line: %q, %v", asked.Token, err)
	}
	if err := join("", "--token", "SECRET"); err != nil || asked.Token != "SECRET" {
		t.Errorf("--token: %q, %v", asked.Token, err)
	}
	for want, args := range map[string][]string{"no such file": {"--token-file", file + "x"}, "token-file": {}, "cannot be used together": {"--token", "A", "--token-file", "-"}} {
		if err := join("", args...); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%v: %v, want one line with %q", args, err, want)
		}
	}
}
