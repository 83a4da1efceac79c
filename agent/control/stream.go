package control

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"trinas/replica"
)

// Streams last as long as their work does, so they have limits of their own and take none of the
// places that the storage plugin needs.
const (
	maxStreams     = 8
	streamStopWait = time.Second // for streams to remove their temporary files when the agent stops
)

// streams tracks the connections that the HTTP server has handed over.
type streams struct {
	stopping context.Context
	stop     context.CancelFunc
	running  sync.WaitGroup

	mu    sync.Mutex
	count int
}

func newStreams() *streams {
	s := &streams{}
	s.stopping, s.stop = context.WithCancel(context.Background())
	return s
}

var errAgentStopping = &Error{status: http.StatusServiceUnavailable, Code: otherCode, Text: "the agent is stopping", Hint: "run the command again when it is back"}

func (s *streams) enter() *Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.stopping.Err() != nil:
		return errAgentStopping
	case s.count == maxStreams:
		return &Error{
			status: http.StatusServiceUnavailable,
			Text:   fmt.Sprintf("the agent is busy with %d imports, exports, mounted points or benchmarks", maxStreams),
			Hint:   "wait for one of them, or use another node",
		}
	}
	s.count++
	s.running.Add(1)
	return nil
}

func (s *streams) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count--
	s.running.Done()
}

// close ends all streams. One that waits for a primary ends when the node closes.
func (s *streams) close() {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		s.running.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(streamStopWait):
	}
}

// streamFunc does the work of a stream, and sends its last frame unless it fails.
type streamFunc func(ctx context.Context, f Files, v replica.Service, st stream) error

// serveStream registers the handler of a stream.
func serveStream[In any](s *Server, mux *http.ServeMux, rt route[In, stream], work func(context.Context, Files, replica.Service, In, stream) error) {
	mux.Handle(string(rt), http.MaxBytesHandler(s.fit(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		in, err := readBody[In](r)
		if err != nil {
			refuse(w, err)
			return
		}
		s.runStream(w, r, func(ctx context.Context, f Files, v replica.Service, st stream) error { return work(ctx, f, v, in, st) })
	})), maxRequestBytes))
}

// runStream upgrades the connection of a request, and runs work.
func (s *Server) runStream(w http.ResponseWriter, r *http.Request, work streamFunc) {
	files, v, err := s.filesOf(r.Context(), r.PathValue("name"))
	if err != nil {
		refuse(w, err)
		return
	}
	if busy := s.streams.enter(); busy != nil {
		refuse(w, busy)
		return
	}
	defer s.streams.leave()
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		refuse(w, err)
		return
	}
	defer conn.Close()
	stopping := s.streams.stopping
	defer context.AfterFunc(stopping, func() {
		// These fail only on a closed connection.
		_ = conn.SetReadDeadline(time.Now())
		_ = conn.SetWriteDeadline(time.Now().Add(streamStopWait / 2))
	})()
	_, err = fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n%s: %d\r\n\r\n",
		streamProtocol, LevelHeader, Level)
	if err != nil {
		return // the client is gone
	}
	// The connection is read directly, because the HTTP server's reader would outlive its request.
	st := stream{r: io.MultiReader(io.LimitReader(buffered, int64(buffered.Reader.Buffered())), conn), w: conn}
	if err := work(stopping, files, v, st); err != nil {
		_, e := explain(err)
		if stopping.Err() != nil {
			e = errAgentStopping
		}
		_ = st.sendJSON(frameFailure, e) // the client may be gone
	}
}

// withStreams adds the routes of streams, which only the control socket serves.
func (s *Server) withStreams(others http.Handler) http.Handler {
	mux := http.NewServeMux()
	serveStream(s, mux, postImport, func(ctx context.Context, f Files, v replica.Service, in ImportRequest, st stream) error {
		done, err := f.Import(ctx, v, in, st)
		if err != nil {
			return err
		}
		return st.sendJSON(frameReply, done)
	})
	serveStream(s, mux, postExport, func(ctx context.Context, f Files, v replica.Service, in ExportRequest, st stream) error {
		if err := f.Export(ctx, v, in, st); err != nil {
			return err
		}
		return st.send(frame{kind: frameEnd})
	})
	serveStream(s, mux, postScratch, s.scratch)
	serveStream(s, mux, postHoldPoint, holdPoint)
	mux.Handle("/", others)
	return mux
}

// scratch keeps a scratch image until the client sends a frame or disconnects.
func (s *Server) scratch(ctx context.Context, f Files, v replica.Service, in scratchRequest, st stream) error {
	err := f.WithScratch(ctx, v, in.SizeBytes, func(path string) error {
		disk, err := s.agent.Disk(ctx, v.Volume, path)
		if err != nil {
			return &Error{Text: err.Error(), Hint: "a scratch image is served over NBD only: see nbd.socket in trinas.toml(5)"}
		}
		if err = st.sendJSON(frameReply, disk); err == nil {
			_, err = st.receive(nil)
		}
		return err
	})
	if err != nil {
		return err
	}
	return st.sendJSON(frameReply, none{})
}
