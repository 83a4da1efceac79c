package control

import (
	"context"
	"errors"
	"net/url"

	"trinas/replica/text"
)

// ErrNoDisks means that this agent cannot serve images over NBD now. The request fails with status
// 501, and the caller uses the file instead.
var ErrNoDisks = errors.New("no disks over NBD")

// Disk is the answer to GET /v1/volumes/NAME/disk?path=PATH: where QEMU finds an image.
type Disk struct {
	Socket   string `json:"socket"`             // a Unix socket
	Export   string `json:"export"`             // the export's name there
	Inactive bool   `json:"inactive,omitempty"` // the image is not active on this node, so the export is not writable

	// WriteBackExport is the same image behind a write cache. Its client must flush, and may have only one connection.
	WriteBackExport string `json:"writeback_export,omitempty"`
	// DeviceExport is WriteBackExport for one block device, and differs in each answer. Prefer it: a disk that is opened
	// again then never gets the cached writes of the one before, even if the agent was down when that was closed.
	DeviceExport string `json:"device_export,omitempty"`
}

// Reopened is the answer to POST /v1/volumes/NAME/disk/reopen.
type Reopened struct {
	Closed int `json:"closed"` // connections
}

// reopenRequest closes the connections to an image, so that QEMU reconnects and learns its new
// size. Requests in flight are answered first.
type reopenRequest struct {
	Path text.Name `json:"path"` // from the volume's root
}

// Disk asks how QEMU reaches the image at path, from the volume's root, without the kernel.
func (c *Client) Disk(ctx context.Context, volume, path string) (Disk, error) {
	return getDisk.ask(ctx, c, url.Values{"path": {inQuery(path)}}, volume)
}

// Reopen makes QEMU reconnect to an image.
func (c *Client) Reopen(ctx context.Context, volume, path string) (Reopened, error) {
	return postReopen.call(ctx, c, reopenRequest{Path: text.Name(path)}, volume)
}
