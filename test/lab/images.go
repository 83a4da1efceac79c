package lab

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/agent/drill"
	"trinas/nfsgw/nfs3"
)

// retryPause is the wait before a write is repeated that the gateway has asked to send later.
const retryPause = 20 * time.Millisecond

// Images is a set of files in a volume, opened over one NFS connection. Unlike a
// drill.File it takes concurrent writes, and does not survive a restart of its node's agent.
type Images struct {
	client  *nfs3.Client
	root    []byte
	names   []string
	handles [][]byte
}

// OpenImages opens files through the node's gateway, and creates those that do not exist.
func (n *Node) OpenImages(ctx context.Context, volume string, names ...string) (*Images, error) {
	client, err := n.DialNFS(ctx)
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", n.Name, err)
	}
	m := &Images{client: client, names: names, handles: make([][]byte, len(names))}
	m.root, err = client.Mnt(ctx, "/"+volume)
	for i := 0; i < len(names) && err == nil; i++ {
		m.handles[i], err = m.create(ctx, names[i])
	}
	if err != nil {
		m.Close()
		return nil, fmt.Errorf("node %s: open images in volume %s: %w", n.Name, volume, err)
	}
	return m, nil
}

// create opens a file, and creates what is missing of its path.
func (m *Images) create(ctx context.Context, path string) ([]byte, error) {
	dir, names := m.root, strings.Split(path, "/")
	for _, name := range names[:len(names)-1] {
		below, _, err := m.client.Lookup(ctx, dir, name)
		if drill.IsStatus(err, nfs.NFSStatusNoEnt) {
			below, err = m.client.MkDir(ctx, dir, name, 0o755)
		}
		if dir = below; err != nil {
			return nil, err
		}
	}
	return m.client.Create(ctx, dir, names[len(names)-1], 0o644)
}

// Close ends the connection.
func (m *Images) Close() { _ = m.client.Close() }

// Truncate sets the size of every image.
func (m *Images) Truncate(ctx context.Context, sizeBytes int64) error {
	size := uint64(sizeBytes)
	for i, handle := range m.handles {
		var res nfs3.WccRes
		args := &nfs3.SetAttrArgs{FH: handle, Set: nfs3.SetAttrs{Size: &size}}
		if err := m.client.Call(ctx, nfs.NFSProcedureSetAttr, args, &res); err != nil {
			return fmt.Errorf("truncate %s: %w", m.names[i], err)
		}
		if res.Status != nfs.NFSStatusOk {
			return fmt.Errorf("truncate %s: %v", m.names[i], res.Status)
		}
	}
	return nil
}

// Remove removes every image, all of which must be in the volume's root.
func (m *Images) Remove(ctx context.Context) error {
	for _, name := range m.names {
		if err := m.client.Remove(ctx, m.root, name); err != nil {
			return fmt.Errorf("remove %s: %w", name, err)
		}
	}
	return nil
}

// Workload describes a guest's synchronous writes. They go to the images in rotation.
type Workload struct {
	BlockBytes int     // the size of a write, at most nfs3.MaxIOBytes
	Depth      int     // writes in flight
	Count      int     // writes in total; 0: until stopped
	PerSecond  float64 // the average rate over all images; 0: unthrottled
	Random     bool    // the data cannot be compressed

	// Offset returns the offset of an image's write number n, from 0. It is called concurrently.
	Offset func(n int) int64
}

// Scattered is a workload of aligned writes at random offsets in the first spanBytes of the images.
func Scattered(blockBytes, depth int, spanBytes int64) Workload {
	return Workload{BlockBytes: blockBytes, Depth: depth, Offset: func(int) int64 {
		return rand.Int64N(spanBytes/int64(blockBytes)) * int64(blockBytes)
	}}
}

// Strided is a workload of count writes whose offsets in an image are strideBytes apart.
func Strided(blockBytes, depth, count int, strideBytes int64) Workload {
	return Workload{BlockBytes: blockBytes, Depth: depth, Count: count, Offset: func(n int) int64 {
		return int64(n) * strideBytes
	}}
}

// Fill writes the first sizeBytes of every image, a multiple of 1 MiB.
func (m *Images) Fill(ctx context.Context, sizeBytes int64) error {
	_, err := m.Write(ctx, Strided(1<<20, 4, int(sizeBytes>>20)*len(m.names), 1<<20))
	return err
}

// Write runs a workload that has a Count, and returns the latencies of its writes, sorted.
func (m *Images) Write(ctx context.Context, w Workload) ([]time.Duration, error) {
	return m.run(ctx, w, nil)
}

// Start runs a workload in the background. The function stop waits for the writes in flight and
// returns what Write returns. It may be called twice.
func (m *Images) Start(ctx context.Context, w Workload) (stop func() ([]time.Duration, error)) {
	var latencies []time.Duration
	var err error
	var running sync.WaitGroup
	stopping := make(chan struct{})
	running.Go(func() { latencies, err = m.run(ctx, w, stopping) })
	return sync.OnceValues(func() ([]time.Duration, error) {
		close(stopping)
		running.Wait()
		return latencies, err
	})
}

func (m *Images) run(ctx context.Context, w Workload, stopping <-chan struct{}) ([]time.Duration, error) {
	if w.Count == 0 {
		w.Count = math.MaxInt
	}
	latencies, errs := make([][]time.Duration, w.Depth), make([]error, w.Depth)
	began := time.Now()
	var issued atomic.Int64
	var workers sync.WaitGroup
	for i := range w.Depth {
		workers.Go(func() {
			data := bytes.Repeat([]byte{0xa5}, w.BlockBytes) // zeros would become holes
			step := 4096
			if w.Random {
				step = 8
			}
			for errs[i] == nil {
				for off := 0; off+8 <= len(data); off += step { // a resync skips blocks that have not changed
					binary.LittleEndian.PutUint64(data[off:], rand.Uint64())
				}
				n := int(issued.Add(1) - 1)
				// The first write is always made, so that there is at least one latency.
				if n >= w.Count || n > 0 && !w.awaitTurn(began, n, stopping) {
					return
				}
				sent := time.Now()
				errs[i] = m.write(ctx, n%len(m.names), w.Offset(n/len(m.names)), data)
				latencies[i] = append(latencies[i], time.Since(sent))
			}
		})
	}
	workers.Wait()
	all := slices.Concat(latencies...)
	slices.Sort(all)
	return all, errors.Join(errs...)
}

// awaitTurn waits until write number n is due. It returns false if the workload is stopped.
func (w Workload) awaitTurn(began time.Time, n int, stopping <-chan struct{}) bool {
	if w.PerSecond > 0 {
		time.Sleep(time.Duration(float64(n)/w.PerSecond*float64(time.Second)) - time.Since(began))
	}
	select {
	case <-stopping:
		return false
	default:
		return true
	}
}

func (m *Images) write(ctx context.Context, image int, offset int64, data []byte) error {
	for {
		n, _, err := m.client.Write(ctx, m.handles[image], uint64(offset), data, nfs3.FileSync)
		switch {
		case drill.IsStatus(err, nfs.NFSStatusJukebox):
			time.Sleep(retryPause)
		case err != nil:
			return fmt.Errorf("write to %s: %w", m.names[image], err)
		case int(n) != len(data):
			return fmt.Errorf("write to %s: the server took %d of %d bytes", m.names[image], n, len(data))
		default:
			return nil
		}
	}
}
