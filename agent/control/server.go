package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"
)

// Server answers the control API. Serve creates it.
type Server struct {
	agent BasicAgent
	log   *slog.Logger
	http  *http.Server
	ended chan struct{}

	streams *streams
}

// Serve answers requests that come to l until Shutdown, which also closes l.
func Serve(l net.Listener, agent BasicAgent, log *slog.Logger) *Server {
	s := &Server{
		agent: agent,
		log:   log,
		ended: make(chan struct{}),

		streams: newStreams(),
	}
	s.http = &http.Server{
		Handler:           s.withStreams(s.Handler(maxRequests)),
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      requestTimeout + 10*time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(log.With("event", "control-trouble").Handler(), slog.LevelWarn),
	}
	go func() {
		defer close(s.ended)
		if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			log.Error("the control API has stopped: restart the agent", "event", "control-ended", "cause", err)
		}
	}()
	return s
}

// Handler returns a handler that serves at most places commands at once, and refuses more as busy. It is
// for requests that do not arrive on the socket, so that they cannot crowd out the storage plugin. The
// caller must authenticate them.
func (s *Server) Handler(places int) http.Handler {
	return http.MaxBytesHandler(s.fit(limit(places, s.routes())), maxRequestBytes)
}

// Shutdown accepts no more requests, and waits for those in flight, at most until ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	s.streams.close()
	err := s.http.Shutdown(ctx)
	if err != nil {
		s.http.Close()
	}
	<-s.ended
	return err
}

// fit announces this agent's level. It refuses requests that need another level, or that are meant for
// another cluster.
func (s *Server) fit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(LevelHeader, strconv.Itoa(Level))
		if err := s.misfit(r); err != nil {
			refuse(w, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (s *Server) misfit(r *http.Request) error {
	if text := r.Header.Get(LevelHeader); text != "" {
		switch level, err := strconv.Atoi(text); {
		case err != nil || level < oldestLevel:
			return &Error{
				status: http.StatusUpgradeRequired,
				Text:   fmt.Sprintf("the agent takes requests of level %d and above, and this one is of level %.10q", oldestLevel, text),
				Hint:   "the calling program is older than the agent: on Proxmox, systemctl reload-or-restart pvedaemon pvestatd pve-ha-lrm",
			}
		case level > Level:
			return &Error{
				status: http.StatusUpgradeRequired,
				Text:   fmt.Sprintf("the agent is of level %d, and level %d is asked for", Level, level),
				Hint:   "it is older than the calling program: upgrade trinas on this node, or systemctl restart trinas",
			}
		}
	}
	if id := r.Header.Get(ClusterHeader); id != "" {
		if c, err := s.agent.Cluster(); err == nil && c.ClusterID() != id {
			return &Error{
				status: http.StatusConflict,
				Text:   fmt.Sprintf("meant for the trinas cluster %.40s, and this node belongs to %s", id, c.ClusterID()),
				Hint:   "see trinas status here and on the other nodes, and the storage's trinas-cluster in Proxmox",
			}
		}
	}
	return nil
}

// limit bounds how many requests are worked on at once, and for how long each. Each requestClass has
// that many places.
func limit(places int, next http.Handler) http.Handler {
	var slots [requestClasses]chan struct{}
	for class := range slots {
		slots[class] = make(chan struct{}, places)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		own := slots[classOf(r)]
		select {
		case own <- struct{}{}:
			defer func() { <-own }()
		default:
			refuse(w, &Error{
				status: http.StatusServiceUnavailable,
				Text:   fmt.Sprintf("the agent is busy with %d other requests", places),
				Hint:   "try again; trinas health shows why requests wait",
			})
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// requestClass separates the requests that never wait for a majority from those that may hang.
type requestClass int

const (
	commandClass requestClass = iota
	statusClass               // trinas status, trinas health and trinas report
	pollClass                 // the storage plugin's poll: Proxmox takes a refusal for an inactive storage
	requestClasses
)

func classOf(r *http.Request) requestClass {
	request := r.Method + " " + r.URL.Path
	asksForReport, _ := path.Match(strings.NewReplacer("{name}", "*", "{topic}", ReportTopic).Replace(string(postAsk)), request)
	if request == string(getStatus) || request == string(getReport) || asksForReport {
		return statusClass
	}
	isService, _ := path.Match(strings.Replace(string(getService), "{name}", "*", 1), request)
	if wait := r.URL.Query().Get("wait_sec"); isService && (wait == "" || wait == "0") {
		return pollClass
	}
	return commandClass
}

// routes maps all requests except the streams to their handlers.
func (s *Server) routes() http.Handler {
	mux := http.NewServeMux()
	s.agentRoutes(mux)
	s.nodeRoutes(mux)
	s.poolRoutes(mux)
	s.volumeRoutes(mux)
	s.settingRoutes(mux)
	s.imageRoutes(mux)
	s.snapshotRoutes(mux)
	s.fileRoutes(mux)
	s.protectionRoutes(mux)
	s.mirrorRoutes(mux)
	s.muteRoutes(mux)
	s.downgradeRoutes(mux)
	s.reportRoutes(mux)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		refuse(w, &Error{
			status: http.StatusNotFound,
			Text:   fmt.Sprintf("the agent does not know the request %s %s", r.Method, r.URL.Path),
			Hint:   "command line and agent are of different versions; restart the agent",
		})
	})
	return mux
}

func (s *Server) basicAgent() (BasicAgent, error) { return s.agent, nil }

func (s *Server) fullAgent() (Agent, error) {
	if agent, ok := s.agent.(Agent); ok {
		return agent, nil
	}
	return nil, &Error{status: http.StatusNotImplemented, Text: "this agent does not support the request", Hint: "upgrade trinas on this node"}
}

func refuse(w http.ResponseWriter, err error) {
	status, e := explain(err)
	write(w, status, e)
}

func write(w http.ResponseWriter, code int, out any) {
	b, err := json.Marshal(out)
	if err != nil { // no type of this API can fail to be encoded
		code, b = http.StatusInternalServerError, fmt.Appendf(nil, `{"error":%q}`, err)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	w.Write(append(b, '\n')) // an error means that the client is gone
}
