package control

import (
	"context"
	"net/http"
	"time"

	"trinas/replica"
)

// Muter is a Cluster that can silence health problems. Its methods are those of replica.Node.
type Muter interface {
	Mute(ctx context.Context, check string, length time.Duration) ([]replica.MutedProblem, error)
	Unmute(ctx context.Context, check string) error
}

type muteRequest struct {
	ForSec int64 `json:"for_sec,omitempty"` // 0: no time limit
}

func (s *Server) muter() (Muter, error) {
	c, err := s.agent.Cluster()
	if m, ok := c.(Muter); ok || err != nil {
		return m, err
	}
	return nil, &Error{Text: "this agent cannot mute problems", Hint: "upgrade trinas on this node"}
}

func (s *Server) muteRoutes(mux *http.ServeMux) {
	serve(mux, postMute, s.muter, func(m Muter, r request, in muteRequest) ([]replica.MutedProblem, error) {
		return m.Mute(r.ctx, r.name, time.Duration(min(max(in.ForSec, 0), 1<<32))*time.Second)
	})
	serve(mux, deleteMute, s.muter, func(m Muter, r request, _ none) (none, error) {
		return none{}, m.Unmute(r.ctx, r.name)
	})
}

// Mute implements the request of Muter.Mute.
func (c *Client) Mute(ctx context.Context, check string, length time.Duration) ([]replica.MutedProblem, error) {
	return postMute.call(ctx, c, muteRequest{int64((length + time.Second - 1) / time.Second)}, check)
}

// Unmute implements the request of Muter.Unmute.
func (c *Client) Unmute(ctx context.Context, check string) error {
	return errorOf(deleteMute.ask(ctx, c, nil, check))
}
