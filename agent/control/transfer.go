package control

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync/atomic"

	"trinas/replica/text"
)

// Source is the content of a file, without the ranges that are known to be zeros.
type Source interface {
	// Next returns the next piece, which starts at or after the end of the previous one. It may
	// use buf, which has ChunkBytes. After the last piece it returns the file's size and io.EOF.
	Next(buf []byte) (offset uint64, data []byte, err error)
}

// Sink receives the content of a file.
type Sink interface {
	// Begin is called once, before Put.
	Begin(file Exported) error
	// Put gets the pieces in ascending order. Everything else is zeros. It must not keep data.
	Put(offset uint64, data []byte) error
}

// BadBlockSink is a Sink for an export with SkipBadBlocks.
type BadBlockSink interface {
	Sink
	// Skip gets the ranges that no replica can read, in ascending order. The content has zeros there.
	Skip(offset, length uint64) error
}

// ImportRequest creates a file, and the directories above it.
type ImportRequest struct {
	Path      text.Name `json:"path"`
	Mode      uint32    `json:"mode"`                 // permission bits
	DataBytes uint64    `json:"data_bytes,omitempty"` // the expected need for space, if it is known
	Replace   bool      `json:"replace,omitempty"`    // an existing file that is not in use
	Raw       bool      `json:"raw,omitempty"`        // the content is raw, whatever its first bytes suggest
	// Resumable keeps what has arrived if the import is interrupted.
	Resumable bool `json:"resumable,omitempty"`
	// Resume is the Sum of the Partial that this import continues. The data then starts at its End.
	Resume string `json:"resume,omitempty"`
}

// ExportRequest reads a file, or one of its snapshots.
type ExportRequest struct {
	Path     text.Name `json:"path"`
	Snapshot string    `json:"snapshot,omitempty"`
	// SkipBadBlocks continues past blocks that no replica can read. It needs a BadBlockSink. An agent
	// below level 12 refuses it.
	SkipBadBlocks bool `json:"skip_bad_blocks,omitempty"`
}

// Exported describes the file of an export.
type Exported struct {
	SizeBytes uint64    `json:"size_bytes"`
	Backing   text.Name `json:"backing,omitempty"` // the backing file of a qcow2 image
}

// Copied is the result of an import or an export.
type Copied struct {
	Volume    string    `json:"volume"`
	Path      text.Name `json:"path"`
	SizeBytes uint64    `json:"size_bytes"`
	DataBytes uint64    `json:"data_bytes"`        // transferred; holes are not
	Backing   text.Name `json:"backing,omitempty"` // the backing file of a qcow2 image, which is not copied
}

type scratchRequest struct {
	SizeBytes uint64 `json:"size_bytes"`
}

// openStream makes a request that upgrades its connection. The caller closes that connection.
func openStream[In any](ctx context.Context, c *Client, rt route[In, stream], volume string, in In) (stream, io.Closer, error) {
	req, err := rt.newRequest(ctx, in, nil, []string{volume})
	if err != nil {
		return stream{}, nil, err
	}
	if export, ok := any(in).(ExportRequest); ok && export.SkipBadBlocks {
		req.Header.Set(LevelHeader, strconv.Itoa(skipBadBlocksLevel)) // so that an older agent names the remedy
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", streamProtocol)
	resp, err := c.http.Transport.RoundTrip(req) // the client's timeout would end the stream
	if err != nil {
		return stream{}, nil, c.unreachable(err)
	}
	if conn, ok := resp.Body.(io.ReadWriteCloser); ok && resp.StatusCode == http.StatusSwitchingProtocols {
		return stream{r: conn, w: conn}, conn, nil
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes)) // the status says enough
	return stream{}, nil, decodeError(body, "the agent answered "+resp.Status)
}

// streamError explains an error that the end of ctx, or of the agent, has caused.
func streamError(ctx context.Context, err error) error {
	switch {
	case err != nil && ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, errStreamLost):
		return fmt.Errorf("%w: see systemctl status trinas, and run the command again", err)
	}
	return err
}

// The stages of an import, as its client sees them.
const (
	importSending = iota
	importSent    // the agent may create the file
	importAborted // it never will
)

// Import creates a file with the content of from. It returns nil once a majority has synced the
// whole file. If it fails, a call of from.Next may still be running.
func (c *Client) Import(ctx context.Context, volume string, req ImportRequest, from Source) (Copied, error) {
	st, conn, err := openStream(ctx, c, postImport, volume, req)
	if err != nil {
		return Copied{}, err
	}
	defer conn.Close()
	// After the last frame, the agent's reply is awaited even if ctx ends: only it tells the outcome.
	var stage atomic.Int32
	aborted := make(chan error, 1)
	abort := func(cause error) {
		if stage.CompareAndSwap(importSending, importAborted) {
			aborted <- cause
			conn.Close()
		}
	}
	defer context.AfterFunc(ctx, func() { abort(ctx.Err()) })()
	go func() {
		size, err := sendAll(st, from)
		switch {
		case errors.Is(err, errStreamLost): // the reply has the cause
		case err != nil:
			abort(err)
		case ctx.Err() == nil && stage.CompareAndSwap(importSending, importSent):
			_ = st.send(frame{kind: frameEnd, offset: size}) // likewise
		}
	}()
	var done Copied
	err = st.receiveReply(&done)
	abort(err)
	switch {
	case stage.Load() == importAborted:
		err = streamError(ctx, <-aborted)
	case errors.Is(err, errStreamLost):
		err = fmt.Errorf("%w after all data was sent: the file was either imported completely or not at all: see trinas ls", err)
	}
	return done, err
}

func sendAll(st stream, from Source) (size uint64, err error) {
	buf := make([]byte, ChunkBytes)
	for {
		offset, data, err := from.Next(buf)
		if err == io.EOF {
			return offset, nil
		}
		if err == nil {
			err = st.Put(offset, data)
		}
		if err != nil {
			return 0, err
		}
	}
}

// Export passes the content of a file, as of one moment, to a Sink. That content is complete only
// if Export returns nil.
func (c *Client) Export(ctx context.Context, volume string, req ExportRequest, to Sink) (Copied, error) {
	st, conn, err := openStream(ctx, c, postExport, volume, req)
	if err != nil {
		return Copied{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var file Exported
	if err = st.receiveReply(&file); err == nil {
		err = to.Begin(file)
	}
	done := Copied{Volume: volume, Path: req.Path, SizeBytes: file.SizeBytes, Backing: file.Backing}
	for buf := make([]byte, ChunkBytes); err == nil; {
		f, failure := st.receive(buf)
		if failure == nil && f.kind == frameEnd {
			return done, nil
		}
		if err = failure; err == nil {
			var n int
			n, err = f.deliver(to)
			done.DataBytes += uint64(n)
		}
	}
	return Copied{}, streamError(ctx, err)
}

// WithScratch calls use with an empty image that is active on the agent's node. The agent removes
// the image afterwards, and also if this process dies.
func (c *Client) WithScratch(ctx context.Context, volume string, sizeBytes uint64, use func(Disk) error) error {
	st, conn, err := openStream(ctx, c, postScratch, volume, scratchRequest{SizeBytes: sizeBytes})
	if err != nil {
		return err
	}
	defer conn.Close()
	var disk Disk
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	err = st.receiveReply(&disk)
	stop()
	if err != nil {
		return streamError(ctx, err)
	}
	failure := use(disk)
	_ = st.send(frame{kind: frameEnd}) // the reply has the cause
	if err := st.receiveReply(&struct{}{}); failure == nil {
		return streamError(ctx, err)
	}
	return failure
}
