package mirror

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"trinas/agent/internal/connlimit"
	"trinas/agent/internal/store"
	"trinas/replica"
)

const (
	// maxConns bounds the connections that have shown no key yet, and again those that have.
	maxConns       = 64
	handshakeLimit = 10 * time.Second
	idleLimit      = time.Minute
)

// server answers the mirrors of this cluster's offers. Every data node has one while there is an offer.
type server struct {
	*Service
	http    *http.Server
	serving sync.WaitGroup // the listener and the connections

	mu      sync.Mutex
	configs map[string]*tls.Config // by key ID
	conns   map[net.Conn]struct{}  // the open ones, without their TLS
}

// updateListener returns the server that the offers need now, or nil.
func (s *Service) updateListener(srv *server) *server {
	var err error
	switch needed := len(s.offers()) > 0 && s.Address != ""; {
	case !needed:
		srv.close()
		srv = nil
	case srv == nil:
		srv, err = s.serve()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.listenError == nil {
		s.Log.Warn("this node cannot listen for mirrors", "event", "mirror-listen-failed", "address", s.Address, "cause", err)
	}
	s.listenError = err
	return srv
}

type connKey struct{}

func (s *Service) serve() (*server, error) {
	l, err := s.Listen(s.Address)
	if err != nil {
		return nil, err
	}
	srv := &server{Service: s, configs: map[string]*tls.Config{}, conns: map[net.Conn]struct{}{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+routeHello, handle(srv, true, (*source).hello))
	mux.HandleFunc("POST "+routeRekey, handle(srv, true, (*source).rekey))
	mux.HandleFunc("POST "+routeReport, handle(srv, false, (*source).report))
	mux.HandleFunc("POST "+routeGuests, handle(srv, false, (*source).listGuests))
	mux.HandleFunc("POST "+routeExisting, handle(srv, false, (*source).existing))
	mux.HandleFunc("POST "+routePoint, handle(srv, false, (*source).takePoint))
	mux.HandleFunc("POST "+routeData, handle(srv, false, (*source).data))
	mux.HandleFunc("POST "+routeSums, handle(srv, false, (*source).sums))
	mux.HandleFunc("POST "+routeRelease, handle(srv, false, (*source).release))
	mux.HandleFunc("POST "+routeHandOver, handle(srv, false, (*source).handOver))
	srv.http = &http.Server{
		Handler: http.MaxBytesHandler(mux, maxMessageBytes), MaxHeaderBytes: 4 << 10,
		ReadHeaderTimeout: handshakeLimit, ReadTimeout: idleLimit, WriteTimeout: idleLimit, IdleTimeout: idleLimit,
		ErrorLog:    slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug), // strangers must not fill the journal
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
		ConnState:   srv.track,
	}
	srv.serving.Go(func() {
		_ = srv.http.Serve(tls.NewListener(connlimit.Limit(l, maxConns), &tls.Config{GetConfigForClient: srv.configFor})) // until close
	})
	return srv, nil
}

// track keeps the list of open connections.
func (srv *server) track(conn net.Conn, state http.ConnState) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	switch raw := conn.(*tls.Conn).NetConn(); state {
	case http.StateNew:
		srv.conns[raw] = struct{}{}
		srv.serving.Add(1)
	case http.StateClosed:
		delete(srv.conns, raw)
		srv.serving.Done()
	}
}

// close ends all connections, and waits for their requests. srv may be nil.
func (srv *server) close() {
	if srv == nil {
		return
	}
	// TLS would wait 5 s on each stalled connection, one after the other, to send its closing alert.
	srv.mu.Lock()
	for conn := range srv.conns {
		_ = conn.Close()
	}
	srv.mu.Unlock()
	_ = srv.http.Close()
	srv.serving.Wait()
}

// offerWithKey returns the offer that accepts a key now.
func (s *Service) offerWithKey(id string) (offer, bool) {
	for _, o := range s.offers() {
		if o.key.KeyID == id && !o.key.expired() {
			return o, true
		}
	}
	return offer{}, false
}

// configFor refuses an unknown key before any cryptography, and without touching a volume.
func (srv *server) configFor(h *tls.ClientHelloInfo) (*tls.Config, error) {
	o, found := srv.offerWithKey(h.ServerName)
	if !found {
		return nil, errWrongKey
	}
	srv.mu.Lock()
	config := srv.configs[h.ServerName]
	srv.mu.Unlock()
	if config != nil {
		return config, nil
	}
	ctx, cancel := context.WithTimeout(h.Context(), store.PrimaryWait)
	defer cancel()
	k, err := o.readKey(ctx, offerKeysDir, h.ServerName)
	if err == nil {
		config, err = k.Secret.tlsConfig(sourceRole, mirrorRole)
	}
	if err != nil {
		return nil, err
	}
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if len(srv.configs) >= maxConns {
		clear(srv.configs) // most are former keys
	}
	srv.configs[h.ServerName] = config
	return config, nil
}

// stream is a reply that is not JSON. It reports an error by ending early.
type stream func(ctx context.Context, w http.ResponseWriter)

// handle checks the key for each request, because a connection can outlast it. A token is good only
// for the routes of pairing.
func handle[Request, Reply any](srv *server, pairing bool, do func(*source, context.Context, Request) (Reply, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		o, found := srv.offerWithKey(r.TLS.ServerName)
		if !found || o.key.isToken() && !pairing {
			w.Header().Set("Connection", "close")
			reply(w, http.StatusForbidden, refusal{errWrongKey.Error()})
			return
		}
		connlimit.Admit(r.Context().Value(connKey{}).(*tls.Conn).NetConn())
		var req Request
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			reply(w, http.StatusBadRequest, refusal{fmt.Sprintf("cannot read the request: %v", err)})
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), requestLimit)
		defer cancel()
		if _, err := o.Open(ctx, o.Name); err != nil {
			reply(w, http.StatusServiceUnavailable, refusal{err.Error()})
			return
		}
		out, err := do(&source{srv.Service, o}, ctx, req)
		if send, ok := any(out).(stream); err != nil {
			reply(w, statusOf(err), refusal{err.Error()})
		} else if ok {
			send(r.Context(), w)
		} else {
			reply(w, http.StatusOK, out)
		}
	}
}

func statusOf(err error) int {
	switch {
	case errors.Is(err, errPointGone):
		return http.StatusGone
	case errors.Is(err, errTooManyHolds):
		return http.StatusTooManyRequests
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, replica.ErrDiskless): // the mirror asks another node
		return http.StatusServiceUnavailable
	}
	return http.StatusConflict
}

func reply(w http.ResponseWriter, status int, value any) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(value) // the mirror repeats what has no reply
}
