package transport

import (
	"bytes"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Goal: if a join goes to an address that is not a member's, the error names the cause and the next
// step in one line. No part of the request is sent.
func TestJoin_WrongAddress(t *testing.T) {
	ours := newAuthority(t, 1)
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	seen := make(chan []byte, 1)
	plain := answering(t, func(c net.Conn) { // an SSH server greets first
		c.Write([]byte("SSH-2.0-OpenSSH_9.2\r\n"))
		b := make([]byte, 4096)
		n, _ := c.Read(b)
		seen <- b[:n]
	})
	silent := answering(t, func(c net.Conn) {})
	web := httptest.NewTLSServer(http.NotFoundHandler())
	t.Cleanup(web.Close)
	foreign := startNode(t, newAuthority(t, 9).identity(1))
	foreign.SetPeers(nil)
	for _, tt := range []struct {
		what, addr string
		say        []string
	}{
		{"nobody", closed.Addr().String(), []string{"refused", "not running", "trinas status"}},
		{"no such name", "no-such-host.invalid:7370", []string{"no-such-host.invalid", "IP address"}},
		{"another protocol", plain, []string{"no trinas agent", "trinas status"}},
		{"hangs up", silent, []string{"no trinas agent", "trinas status"}},
		{"a web server", web.Listener.Addr().String(), []string{"no trinas agent", "address"}},
		{"another cluster", foreign.addr(), []string{"another cluster", "trinas token"}},
	} {
		_, err := RequestJoin(t.Context(), tt.addr, Fingerprint(ours.cert), []byte("secret"))
		if err == nil {
			t.Fatalf("%s: joined", tt.what)
		}
		for _, w := range tt.say {
			if !strings.Contains(err.Error(), w) {
				t.Errorf("%s: %q does not say %q", tt.what, err, w)
			}
		}
		if strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: more than one line: %q", tt.what, err)
		}
	}
	if got := <-seen; bytes.Contains(got, []byte("secret")) {
		t.Errorf("the request was sent in clear: %q", got)
	}
}

func answering(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serve(c)
			c.Close()
		}
	}()
	return l.Addr().String()
}
