package control

import (
	"context"
	"net/url"
	"time"

	"trinas/agent/load"
	"trinas/replica"
	"trinas/replica/text"
)

// Top is the answer to GET /v1/top?images=1&history=DURATION: the I/O of the cluster's guests over
// NBD and NFS, in each node's latest sample. It lists only guests and images with completed or
// waiting requests. Those that have waited longest come first, and then those with the most IOPS.
type Top struct {
	IntervalSec float64                  `json:"interval_sec"` // between two samples of this node
	Total       load.IO                  `json:"total"`
	Guests      []TopGuest               `json:"guests"`
	Images      []TopImage               `json:"images,omitzero"`   // with images=1
	Incomplete  []TopNode                `json:"incomplete"`        // nodes whose I/O is missing, wholly or in part
	Waits       []replica.Wait           `json:"waits"`             // why requests wait or are refused
	Queued      []replica.QueuedRequests `json:"queued,omitempty"`  // requests that their primary holds back
	History     *load.Series             `json:"history,omitempty"` // of Total, for at most an hour
}

// TopGuest is the I/O on one guest's images through one node. VMID 0 stands for all files that
// belong to no guest, such as ISOs and backups.
type TopGuest struct {
	VMID int    `json:"vmid"`
	Name string `json:"name,omitempty"` // in Proxmox
	Node string `json:"node"`
	load.IO
}

// TopImage is the I/O on one file through one node. Volume is "" for load.OtherFiles.
type TopImage struct {
	Volume string    `json:"volume"`
	Path   text.Name `json:"path"`
	TopGuest
}

// TopNode is a node whose I/O is not completely known.
type TopNode struct {
	Node   string `json:"node"`
	Reason string `json:"reason"` // a sentence that names the node
}

// Top asks for the I/O of all guests, with that of each image if images is set, and with the given
// length of history.
func (c *Client) Top(ctx context.Context, images bool, history time.Duration) (Top, error) {
	return getTop.ask(ctx, c, withFlag(url.Values{"history": {history.String()}}, "images", images))
}
