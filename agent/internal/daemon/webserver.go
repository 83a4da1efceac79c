package daemon

import (
	"errors"
	"net"
	"net/http"
	"time"

	"trinas/agent/internal/connlimit"
)

// webServer is an HTTP server that the agent does not depend on. It may fail on its own, and is closed
// without waiting for its requests.
type webServer struct {
	http  *http.Server
	ended chan struct{}
}

// maxWebConns limits the concurrent connections of a webServer.
const maxWebConns = 32

// serveWeb serves the requests for one of this node's names on l, and closes l at the end. If it ends
// unexpectedly, it calls failed with the cause.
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
