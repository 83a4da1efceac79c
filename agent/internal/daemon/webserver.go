package daemon

import (
	"errors"
	"net"
	"net/http"
	"time"

	"trinas/agent/internal/connlimit"
)

// webServer is an HTTP server beside the agent's work: it may fail without the agent, and is closed at
// once at the end.
type webServer struct {
	http  *http.Server
	ended chan struct{}
}

// maxWebConns is how many connections a webServer has at once.
const maxWebConns = 32

// serveWeb answers on l, which it closes, to whoever asks by one of this node's names. failed is told why it ended by itself.
func serveWeb(l net.Listener, names hostNames, handler http.Handler, failed func(error)) *webServer {
	s := &webServer{http: &http.Server{Handler: names.only(handler), ReadHeaderTimeout: 5 * time.Second, IdleTimeout: 30 * time.Second,
		MaxHeaderBytes: 16 << 10}, ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		if err := s.http.Serve(connlimit.Limit(l, maxWebConns)); !errors.Is(err, http.ErrServerClosed) {
			failed(err)
		}
	}()
	return s
}

// stop closes all connections. s may be nil.
func (s *webServer) stop() error {
	if s == nil {
		return nil
	}
	err := s.http.Close()
	<-s.ended
	return err
}
