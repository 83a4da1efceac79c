package bench

import (
	"bytes"
	"compress/flate"
	"context"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"trinas/nfsgw/nbd"
)

// Goal: the statistics follow from the latencies.
func TestSummarize(t *testing.T) {
	var latencies []time.Duration
	for i := range 200 {
		latencies = append(latencies, time.Duration(200-i))
	}
	got := summarize(Pattern{BlockBytes: 4096}, latencies, 2*time.Second)
	if got.P50 != 100 || got.P99 != 198 || got.IOPS != 100 || got.BytesPerSecond != 409600 {
		t.Errorf("%+v", got)
	}
}

// recorder is an NBD export that notes what is done to it.
type recorder struct {
	nbd.Export

	mu        sync.Mutex
	requests  int
	filled    int64
	holeReads int
	written   bytes.Buffer // the first 2 MiB
}

const recorderBytes = 1 << 40

func (r *recorder) Exports(context.Context) ([]string, error) { return nil, nil }
func (r *recorder) Close() error                              { return nil }

func (r *recorder) Info(context.Context, string) (nbd.Info, error) {
	return nbd.Info{Size: recorderBytes, MinBlock: 512, PreferredBlock: 4096, MaxPayload: LargeBytes}, nil
}

func (r *recorder) Open(ctx context.Context, name string) (nbd.Export, nbd.Info, error) {
	info, err := r.Info(ctx, name)
	return r, info, err
}

func (r *recorder) Read(_ context.Context, offset int64, p []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.requests++; offset+int64(len(p)) > r.filled {
		r.holeReads++
	}
	return nil
}

func (r *recorder) Write(_ context.Context, _ int64, p, _ []byte, _ nbd.Flags) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.requests++; len(p) == LargeBytes {
		r.filled += LargeBytes
	}
	if r.written.Len() < 2<<20 {
		r.written.Write(p)
	}
	return nil
}

// Goal: a run counts what the server has done, writes incompressible data, and reads only the part
// that it has filled. Method: an image that is too large to fill in time.
func TestRun(t *testing.T) {
	socket, disk := filepath.Join(t.TempDir(), "nbd"), &recorder{}
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			_ = nbd.NewServer(nbd.Options{}).NewConn(conn, disk).Serve(t.Context()) // the client reports failures
		}
	}()
	results, filled, err := Run(t.Context(), Options{Socket: socket, Export: "a", SizeBytes: recorderBytes,
		Duration: 60 * time.Millisecond, Starting: func(Pattern) {}})
	if err != nil {
		t.Fatal(err)
	}
	disk.mu.Lock()
	defer disk.mu.Unlock()
	counted := 0
	for _, r := range results {
		counted += r.Requests
	}
	if counted != disk.requests || int64(filled) != disk.filled || disk.holeReads > 0 {
		t.Errorf("counted %d of %d requests, filled %d of %d bytes, read %d holes", counted, disk.requests, filled, disk.filled, disk.holeReads)
	}
	var compressed bytes.Buffer
	w, _ := flate.NewWriter(&compressed, flate.BestSpeed)
	w.Write(disk.written.Bytes())
	if w.Close(); compressed.Len() < disk.written.Len()*99/100 {
		t.Errorf("%d bytes compress to %d", disk.written.Len(), compressed.Len())
	}
}
