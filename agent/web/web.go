// Package web serves the agent's read-only web page, which shows the same information as trinas
// status, df, top, load and events. Everything except the login requires a session. A session
// starts with a token from the control socket (trinas web), so anyone who can open that socket can
// view the page. The directory page holds plain JavaScript modules, and page.js is their entry point.
//
// It must never change anything. It must never answer a request that has no session with anything
// except status 401 and the same page.
//
// Floor 6.
package web

import (
	"context"
	"crypto/tls"
	"embed"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"path"
	"time"

	"trinas/agent/internal/connlimit"
)

// Bounds.
const (
	maxConns        = 128
	maxStreams      = 8 // requests in flight in one connection, with HTTP/2
	maxRequestBytes = 4 << 10
	maxHeaderBytes  = 16 << 10
)

//go:embed page
var files embed.FS

// Options are what a Server works with.
type Options struct {
	Certificate func() (tls.Certificate, error) // as it is now: it is renewed
	API         http.Handler                    // the control API; asked for GET of what Readable names, and nothing else
	Log         *slog.Logger
}

// Readable are the paths of the control API that the page reads, as patterns of http.ServeMux.
func Readable() []string {
	return []string{"/v1/status", "/v1/load", "/v1/events", "/v1/top", "/v1/space", "/v1/protection", "/v1/trash", "/v1/mirrors",
		"/v1/mirrors/{name}/copies", "/v1/volumes/{name}/snapshots"}
}

// Server serves the page.
type Server struct {
	log           *slog.Logger
	http          *http.Server
	authenticator *authenticator
	files         map[string][]byte // by name
	ended         chan struct{}
}

// Serve answers on l, by TLS 1.3, until Shutdown, which also closes l.
func Serve(l net.Listener, opt Options) (*Server, error) {
	s := &Server{log: opt.Log, authenticator: &authenticator{}, files: map[string][]byte{}, ended: make(chan struct{})}
	entries, err := files.ReadDir("page")
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if s.files[entry.Name()], err = files.ReadFile("page/" + entry.Name()); err != nil {
			return nil, err
		}
	}
	current := func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		certificate, err := opt.Certificate()
		return &certificate, err
	}
	s.http = &http.Server{
		Handler:           http.MaxBytesHandler(secure(s.routes(opt.API)), maxRequestBytes),
		TLSConfig:         &tls.Config{GetCertificate: current, MinVersion: tls.VersionTLS13},
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      30 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    maxHeaderBytes,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		ErrorLog:          slog.NewLogLogger(opt.Log.Handler(), slog.LevelDebug), // browsers that do not know the certificate
	}
	go func() {
		defer close(s.ended)
		if err := s.http.ServeTLS(connlimit.Limit(l, maxConns), "", ""); !errors.Is(err, http.ErrServerClosed) {
			opt.Log.Warn("the web server has stopped: restart the agent", "event", "web-ended", "cause", err)
		}
	}()
	return s, nil
}

// Shutdown takes no more requests and waits for those in flight, at most until ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	if err != nil {
		s.http.Close()
	}
	<-s.ended
	return err
}

// Token makes a token that begins one session, once, within TokenLife.
func (s *Server) Token() string { return s.authenticator.token(time.Now()) }

// routes asks for a session before it looks at what is wanted, but for what logs in.
func (s *Server) routes(api http.Handler) http.Handler {
	inside := http.NewServeMux()
	for name := range s.files {
		pattern := "GET /" + name
		if name == "index.html" {
			pattern = "GET /{$}"
		}
		inside.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { s.send(w, http.StatusOK, name) })
	}
	for _, pattern := range Readable() {
		inside.Handle("GET "+pattern, api)
	}
	inside.HandleFunc("POST /logout", s.logout)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch asked := r.Method + " " + r.URL.Path; {
		case asked == "GET /login.js":
			s.send(w, http.StatusOK, "login.js")
		case asked == "GET /page.css":
			s.send(w, http.StatusOK, "page.css")
		case asked == "POST /login":
			s.login(w, r)
		case r.URL.Path == "/login":
			s.refuse(w)
		default:
			s.inside(w, r, inside)
		}
	})
}

// inside hands a request on to next when it has a session, and the session a turn.
func (s *Server) inside(w http.ResponseWriter, r *http.Request, next http.Handler) {
	turns, ok := s.authenticator.open(sessionOf(r), time.Now())
	if !ok {
		s.refuse(w)
		return
	}
	select {
	case turns <- struct{}{}:
		defer func() { <-turns }()
		next.ServeHTTP(w, r)
	case <-r.Context().Done(): // the browser has gone
	}
}

// secure sets what holds for every answer: nothing but this page's own files, in no frame, kept nowhere.
func secure(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "+
			"base-uri 'none'; form-action 'self'; frame-ancestors 'none'")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r)
	})
}

func (s *Server) send(w http.ResponseWriter, code int, name string) {
	kinds := map[string]string{".html": "text/html", ".css": "text/css", ".js": "text/javascript"}
	w.Header().Set("Content-Type", kinds[path.Ext(name)]+"; charset=utf-8")
	w.WriteHeader(code)
	w.Write(s.files[name]) // the browser may be gone; there is nobody to tell
}

// refuse answers every request that has no session.
func (s *Server) refuse(w http.ResponseWriter) {
	s.send(w, http.StatusUnauthorized, "login.html")
}

// login changes a token for a session.
func (s *Server) login(w http.ResponseWriter, r *http.Request) {
	session, ok := s.authenticator.enter(r.PostFormValue("token"), time.Now())
	if !ok {
		s.log.Warn("a log-in to the web page was refused", "event", "web-login-refused", "remote", r.RemoteAddr)
		s.refuse(w)
		return
	}
	s.log.Info("somebody has logged in to the web page", "event", "web-login", "remote", r.RemoteAddr)
	http.SetCookie(w, &http.Cookie{Name: cookieName, Value: session, Path: "/", MaxAge: int(SessionLife / time.Second),
		Secure: true, HttpOnly: true, SameSite: http.SameSiteStrictMode})
	http.Redirect(w, r, "/", http.StatusSeeOther)
}

func (s *Server) logout(w http.ResponseWriter, r *http.Request) {
	s.authenticator.leave(sessionOf(r))
	http.SetCookie(w, &http.Cookie{Name: cookieName, Path: "/", MaxAge: -1, Secure: true, HttpOnly: true, SameSite: http.SameSiteStrictMode})
	http.Redirect(w, r, "/login", http.StatusSeeOther)
}

// cookieName: with __Host- a browser takes it from this host only, by TLS.
const cookieName = "__Host-trinas"

func sessionOf(r *http.Request) string {
	c, err := r.Cookie(cookieName)
	if err != nil {
		return ""
	}
	return c.Value
}
