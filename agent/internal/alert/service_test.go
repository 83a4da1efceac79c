package alert

import (
	"encoding/json"
	"net/mail"
	"slices"
	"strings"
	"testing"
)

// Whatever the agent sends, it adds no header to a mail, and no variable to a command's environment.
func FuzzRequest(f *testing.F) {
	odd, _ := json.Marshal(request{Message: new(oddMessage())})
	f.Add(odd)
	f.Add([]byte(`{"message": {"cluster": "a\nBcc: b", "verdict": "\u0000LD_PRELOAD=x", "test": true, "node": "\r\n\r\n~!sh"}}`))
	f.Add([]byte(`{"message": {"more_problems": -9, "new_problems": [{"text": "\n~!sh", "severity": "~!sh"}]}}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		var r request
		if json.Unmarshal(raw, &r) != nil || r.Message == nil {
			return
		}
		parsed, err := mail.ReadMessage(strings.NewReader(r.Message.mail([]string{"root"})))
		if err != nil || len(parsed.Header) != 7 || !slices.Equal(parsed.Header["To"], []string{"root"}) {
			t.Errorf("the mail is %+v: %v", parsed, err)
		}
		// Some mail programs run the rest of a line that begins with "~!".
		if body := r.Message.body(); strings.Contains(body, "\n~") {
			t.Errorf("the text is %q", body)
		}
		for _, variable := range r.Message.environment() {
			if !strings.HasPrefix(variable, "TRINAS_") || strings.ContainsAny(variable, "\x00\n") {
				t.Errorf("the environment has %q", variable)
			}
		}
	})
}
