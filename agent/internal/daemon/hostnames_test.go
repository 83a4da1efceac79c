package daemon

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Goal: this node answers browsers by its addresses and its own names, and by no other name that may lead to it; Prometheus by any.
func TestHostNames(t *testing.T) {
	own, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	hosts := filepath.Join(t.TempDir(), "hosts")
	if err := os.WriteFile(hosts, []byte("127.0.0.1 localhost\n192.0.2.1 pve1.example.org "+own+" # evil.example\n192.0.2.2 other.example.org\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(ownNames(hosts).only(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "secret")
	})))
	defer server.Close()
	for host, want := range map[string]bool{
		"192.0.2.1:7371": true, "[2001:db8::1]:7371": true, "[::1]": true, "localhost:7371": true, own: true, "n1:7371": true,
		"PVE1.example.org.": true, "pve1.example.org:7371": true,
		"evil.example": false, "evil.example:7371": false, "other.example.org": false, "127.0.0.1.evil.example": false, "pve1.example.org.evil.example": false,
	} {
		for _, browser := range []bool{true, false} {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, http.NoBody)
			if err != nil {
				t.Fatal(err)
			}
			req.Host = host
			if browser {
				req.Header.Set("Accept-Language", "") // a page can empty it, and not take it away
			}
			resp, err := server.Client().Do(req)
			if err != nil {
				t.Fatal(err)
			}
			b, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			want := want || !browser
			if text := string(b); err != nil || (text == "secret") != want || !want && (resp.StatusCode != 421 || !strings.Contains(text, hostsFile)) {
				t.Errorf("Host %s, browser %v: %s, %q, %v", host, browser, resp.Status, text, err)
			}
		}
	}
}
