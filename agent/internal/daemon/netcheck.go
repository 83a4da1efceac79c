package daemon

import (
	"context"
	"encoding/json"
	"fmt"

	"trinas/agent/internal/netcheck"
)

// answerMeasure measures the links to another node, for trinas check --network.
func (d *daemon) answerMeasure(ctx context.Context, body []byte) ([]byte, error) {
	var req netcheck.Request
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, fmt.Errorf("request to measure links: %w", err)
	}
	node := d.currentNode()
	if node == nil {
		return nil, d.whyNoNode()
	}
	links, err := d.meter.Measure(ctx, node, req.To)
	if err != nil {
		return nil, err
	}
	return json.Marshal(links)
}
