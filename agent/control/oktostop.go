package control

import (
	"context"
	"net/http"
	"net/url"

	"trinas/replica"
)

// OKToStop is the answer to GET /v1/ok-to-stop?node=NAME. Without a name it is about the agent's own node.
type OKToStop struct {
	OK       bool              `json:"ok"`
	Blockers []replica.Blocker `json:"blockers"`
}

func (s *Server) okToStop(w http.ResponseWriter, r *http.Request) {
	s.withCluster(w, func(c Cluster) (any, error) {
		blockers, err := c.StopBlockers(r.Context(), r.URL.Query().Get("node"))
		return OKToStop{OK: len(blockers) == 0, Blockers: blockers}, err
	})
}

// OKToStop asks whether a node can stop without blocking anything; "" is the agent's own.
func (c *Client) OKToStop(ctx context.Context, node string) (OKToStop, error) {
	var out OKToStop
	return out, c.do(ctx, http.MethodGet, "/v1/ok-to-stop?node="+url.QueryEscape(node), nil, &out)
}
