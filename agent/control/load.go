package control

import (
	"context"
	"net/url"
	"time"

	"trinas/agent/load"
	"trinas/replica"
)

// Load is the answer to GET /v1/load?history=DURATION: all nodes as this one knows them. It is answered
// at once, whatever the other nodes do.
type Load struct {
	IntervalSec float64      `json:"interval_sec"` // between two samples of this node
	Nodes       []NodeLoad   `json:"nodes"`
	Volumes     []VolumeLoad `json:"volumes"`
}

// NodeLoad describes one node. Load is its latest report, and AgeSec is that report's age. Both are
// absent if it has never reported, like an older agent. Answers is false if a report is overdue.
type NodeLoad struct {
	Node         string         `json:"node"`
	Self         bool           `json:"self"` // the node that answers
	Connected    bool           `json:"connected"`
	Answers      bool           `json:"answers"`
	Health       replica.Health `json:"health,omitempty"`
	HealthReason string         `json:"health_reason,omitempty"`
	AgeSec       *float64       `json:"age_sec,omitempty"`
	Load         *load.Report   `json:"load,omitempty"`
	History      *load.Series   `json:"history,omitempty"` // as much as was requested and is known, at most an hour
}

// VolumeLoad is a volume's capacity. FreeBytes is what a majority of its replicas can still take.
type VolumeLoad struct {
	Volume    string `json:"volume"`
	Primary   string `json:"primary"` // "" while there is none that this node knows of
	UsedBytes uint64 `json:"used_bytes"`
	FreeBytes uint64 `json:"free_bytes"` // 0 while there is no primary
	// SizeUnknown means that no replica has reported UsedBytes.
	SizeUnknown bool `json:"size_unknown,omitempty"`
}

// Load returns the load of all nodes, with the given length of history.
func (c *Client) Load(ctx context.Context, history time.Duration) (Load, error) {
	return getLoad.ask(ctx, c, url.Values{"history": {max(history, 0).String()}})
}
