package web

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// serve runs a server over an API that answers with what it was asked, and a browser without a session.
func serve(t *testing.T) (s *Server, address string, browser *http.Client) {
	t.Helper()
	return serveAPI(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, "secret %s %s", r.Method, r.URL) }))
}

func serveAPI(t *testing.T, api http.Handler) (s *Server, address string, browser *http.Client) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err = Serve(l, Options{Certificate: func() (tls.Certificate, error) {
		return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
	}, API: api, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	browser = &http.Client{Jar: jar, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	t.Cleanup(func() {
		browser.CloseIdleConnections()
		if err := s.Shutdown(t.Context()); err != nil && t.Context().Err() == nil {
			t.Errorf("shutdown: %v", err)
		}
	})
	return s, "https://" + l.Addr().String(), browser
}

func ask(t *testing.T, browser *http.Client, method, address string, form url.Values) (*http.Response, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, address, strings.NewReader(form.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	if form != nil {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	resp, err := browser.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(b)
}

// Goal: without a session every path, existing or not, and every method but the log-in's gets 401 and
// the same bytes, which name nothing; what is open to all names nothing either.
func TestServer_NothingWithoutSession(t *testing.T) {
	s, address, browser := serve(t)
	_, first := ask(t, browser, "GET", address+"/nothing", nil)
	for _, path := range append(Readable(), "/", "/index.html", "/page.js", "/feed.js", "/dashboard.css", "/v1/volumes", "/v1/web", "/login", "/logout", "/../page.js") {
		for _, method := range []string{"GET", "POST", "DELETE"} {
			resp, body := ask(t, browser, method, address+path, nil)
			if resp.StatusCode != http.StatusUnauthorized || body != first {
				t.Errorf("%s %s: %s, %d bytes", method, path, resp.Status, len(body))
			}
		}
	}
	for _, path := range []string{"/login.js", "/page.css"} {
		if resp, body := ask(t, browser, "GET", address+path, nil); resp.StatusCode != 200 || strings.Contains(body, "/v1/") {
			t.Errorf("%s: %s", path, resp.Status)
		}
	}
	for _, cookie := range []string{"", "x", s.Token()} { // a token is no session
		req, err := http.NewRequestWithContext(t.Context(), "GET", address+"/v1/status", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.AddCookie(&http.Cookie{Name: cookieName, Value: cookie})
		resp, err := browser.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("cookie %q: %s", cookie, resp.Status)
		}
	}
	version := regexp.MustCompile(`\d+\.\d+`)
	if strings.Contains(first, "secret") || version.MatchString(strings.ReplaceAll(first, "=1", "")) {
		t.Errorf("the log-in page says too much:\n%s", first)
	}
}

// Goal: a token logs in once, by a cookie that scripts and other sites cannot have; the session reads
// what the page reads and can do nothing else; logging out ends it. Every answer has the headers.
func TestServer_Session(t *testing.T) {
	s, address, browser := serve(t)
	token := s.Token()
	resp, _ := ask(t, browser, "POST", address+"/login", url.Values{"token": {token}})
	cookie := resp.Header.Get("Set-Cookie")
	if resp.StatusCode != http.StatusSeeOther || resp.Header.Get("Location") != "/" {
		t.Fatalf("log-in: %s", resp.Status)
	}
	for _, want := range []string{"__Host-trinas=", "Path=/", "HttpOnly", "Secure", "SameSite=Strict"} {
		if !strings.Contains(cookie, want) || strings.Contains(cookie, token) {
			t.Errorf("cookie %q: no %q, or the token in it", cookie, want)
		}
	}
	resp, page := ask(t, browser, "GET", address+"/", nil)
	csp := resp.Header.Get("Content-Security-Policy")
	if resp.StatusCode != 200 || !strings.Contains(page, "/page.js") || !strings.HasPrefix(csp, "default-src 'none'; script-src 'self';") ||
		strings.Contains(csp, "unsafe") || resp.Header.Get("X-Content-Type-Options") != "nosniff" || resp.Header.Get("Cache-Control") != "no-store" {
		t.Errorf("page: %s, %v", resp.Status, resp.Header)
	}
	for _, pattern := range Readable() {
		path := strings.ReplaceAll(pattern, "{name}", "vm")
		if resp, body := ask(t, browser, "GET", address+path+"?x=1", nil); resp.StatusCode != 200 || body != "secret GET "+path+"?x=1" {
			t.Errorf("GET %s: %s, %q", path, resp.Status, body)
		}
	}
	for _, change := range []string{"POST /v1/status", "DELETE /v1/volumes/vm", "POST /v1/token", "GET /v1/volumes", "POST /v1/web", "GET /v1/status/x",
		"POST /v1/volumes/vm/snapshots", "DELETE /v1/volumes/vm/snapshots"} {
		method, path, _ := strings.Cut(change, " ")
		if resp, body := ask(t, browser, method, address+path, nil); resp.StatusCode < 400 || strings.Contains(body, "secret") {
			t.Errorf("%s: %s", change, resp.Status)
		}
	}
	if resp, _ := ask(t, &http.Client{Transport: browser.Transport}, "POST", address+"/login", url.Values{"token": {token}}); resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("the token again: %s", resp.Status)
	}
	at, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	cookies := browser.Jar.Cookies(at)
	ask(t, browser, "POST", address+"/logout", nil)
	browser.Jar.SetCookies(at, cookies) // somebody has kept them
	if resp, _ := ask(t, browser, "GET", address+"/v1/status", nil); resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("after logging out: %s", resp.Status)
	}
}

// Goal: tokens and sessions end by themselves, and their numbers are bounded.
func TestDoor(t *testing.T) {
	d, now := &authenticator{}, time.Unix(1e9, 0)
	token := d.token(now)
	if _, ok := d.enter(token, now.Add(TokenLife)); ok {
		t.Error("a token that is over")
	}
	session, ok := d.enter(d.token(now), now)
	open := func(session string, at time.Time) bool {
		_, ok := d.open(session, at)
		return ok
	}
	if !ok || !open(session, now.Add(SessionLife-1)) || open(session, now.Add(SessionLife)) || open("", now) {
		t.Error("session")
	}
	first := d.token(now)
	for range maxTokens {
		d.token(now)
	}
	if _, ok := d.enter(first, now); ok {
		t.Error("more tokens than the bound")
	}
	for range 2 * maxSessions {
		if _, ok := d.enter(d.token(now), now); !ok {
			t.Fatal("many sessions")
		}
	}
	if len(d.sessions) > maxSessions || len(d.tokens) > maxTokens {
		t.Errorf("%d sessions, %d tokens", len(d.sessions), len(d.tokens))
	}
}

// Goal: wrong tokens from the same address, however many, do not keep out who has a good one.
func TestServer_WrongTokens(t *testing.T) {
	s, address, browser := serve(t)
	for range 50 {
		if resp, _ := ask(t, browser, "POST", address+"/login", url.Values{"token": {"wrong"}}); resp.StatusCode != http.StatusUnauthorized {
			t.Fatalf("a wrong token: %s", resp.Status)
		}
	}
	if resp, _ := ask(t, browser, "POST", address+"/login", url.Values{"token": {s.Token()}}); resp.StatusCode != http.StatusSeeOther {
		t.Errorf("a good token: %s", resp.Status)
	}
}

// Goal: one session has so many requests in flight, and another's are answered meanwhile.
func TestServer_Turns(t *testing.T) {
	var under, most atomic.Int32
	hold, slow := make(chan struct{}), make(chan struct{}, 3*maxTurns)
	s, address, browser := serveAPI(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/status" {
			n := under.Add(1)
			defer under.Add(-1)
			most.Store(max(most.Load(), n))
			slow <- struct{}{}
			<-hold
		}
	}))
	ask(t, browser, "POST", address+"/login", url.Values{"token": {s.Token()}})
	var asking sync.WaitGroup
	for range 3 * maxTurns {
		asking.Go(func() { ask(t, browser, "GET", address+"/v1/status", nil) })
	}
	for range maxTurns {
		<-slow
	}
	other := &http.Client{Transport: browser.Transport, CheckRedirect: browser.CheckRedirect}
	var err error
	if other.Jar, err = cookiejar.New(nil); err != nil {
		t.Fatal(err)
	}
	ask(t, other, "POST", address+"/login", url.Values{"token": {s.Token()}})
	if resp, _ := ask(t, other, "GET", address+"/v1/load", nil); resp.StatusCode != http.StatusOK {
		t.Errorf("another session: %s", resp.Status)
	}
	close(hold)
	asking.Wait()
	if most.Load() > maxTurns {
		t.Errorf("%d requests of one session at once", most.Load())
	}
}

// Goal: pages obey the policy that they are sent with: no inline script, style or handler, nothing from
// elsewhere.
func TestPages_Policy(t *testing.T) {
	entries, err := files.ReadDir("page")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		name := entry.Name()
		b, err := files.ReadFile("page/" + name)
		if err != nil {
			t.Fatal(err)
		}
		for _, bad := range []string{`<script>`, `<style`, `\sstyle=`, `\son[a-z]+=`, `javascript:`, `innerHTML`, `eval\(`, `@import`, `url\(`} {
			if found := regexp.MustCompile(bad).Find(b); found != nil {
				t.Errorf("%s has %q", name, found)
			}
		}
		for _, link := range regexp.MustCompile(`https?://[^"]*`).FindAllString(string(b), -1) {
			if link != "http://www.w3.org/2000/svg" { // a name, not an address
				t.Errorf("%s names %s", name, link)
			}
		}
	}
}
