package control

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"trinas/replica"
	"trinas/replica/text"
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

var errAgentStopping = &Error{Text: "the agent is stopping", Hint: "run the command again when it is back"}

func (s *streams) enter() *Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.stopping.Err() != nil:
		return errAgentStopping
	case s.count == maxStreams:
		return &Error{
			Text: fmt.Sprintf("the agent is busy with %d imports, exports or benchmarks", maxStreams),
			Hint: "wait for one of them, or use another node",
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

// serveStream decodes a request into req, upgrades its connection and runs work.
func (s *Server) serveStream(w http.ResponseWriter, r *http.Request, req any, work streamFunc) {
	if !read(w, r, req) {
		return
	}
	files, v, err := s.filesOf(r.Context(), r.PathValue("name"))
	if err != nil {
		finish(w, nil, err)
		return
	}
	if busy := s.streams.enter(); busy != nil {
		refuse(w, http.StatusServiceUnavailable, busy)
		return
	}
	defer s.streams.leave()
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		finish(w, nil, err)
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
		_ = st.sendJSON(frameFailure, &Error{Text: text.Message(e.Text), Hint: text.Line(e.Hint)}) // the client may be gone
	}
}

func (s *Server) importFile(w http.ResponseWriter, r *http.Request) {
	var req ImportRequest
	s.serveStream(w, r, &req, func(ctx context.Context, f Files, v replica.Service, st stream) error {
		done, err := f.Import(ctx, v, req, st)
		if err != nil {
			return err
		}
		return st.sendJSON(frameReply, done)
	})
}

func (s *Server) exportFile(w http.ResponseWriter, r *http.Request) {
	var req ExportRequest
	s.serveStream(w, r, &req, func(ctx context.Context, f Files, v replica.Service, st stream) error {
		if err := f.Export(ctx, v, req, st); err != nil {
			return err
		}
		return st.send(frame{kind: frameEnd})
	})
}

// scratch keeps a scratch image until the client sends a frame or disconnects.
func (s *Server) scratch(w http.ResponseWriter, r *http.Request) {
	var req scratchRequest
	s.serveStream(w, r, &req, func(ctx context.Context, f Files, v replica.Service, st stream) error {
		err := f.WithScratch(ctx, v, req.SizeBytes, func(path string) error {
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
		return st.sendJSON(frameReply, struct{}{})
	})
}
