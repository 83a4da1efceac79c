package control

import (
	"context"
	"errors"
	"net/http"

	"trinas/replica"
)

// Downgrader is a Cluster that can prepare its node for an older release. Its method is that of
// replica.Node.
type Downgrader interface {
	PrepareDowngrade(release string) (replica.Downgrade, error)
}

func (s *Server) downgradeRoutes(mux *http.ServeMux) {
	serve(mux, postDowngrade, s.basicAgent, func(a BasicAgent, r request, _ none) (replica.Downgrade, error) {
		c, err := a.Cluster()
		if errors.Is(err, replica.ErrNoIdentity) {
			return replica.Downgrade{}, nil // it has stored nothing
		} else if err != nil {
			return replica.Downgrade{}, err
		}
		if d, ok := c.(Downgrader); ok {
			return d.PrepareDowngrade(r.name)
		}
		return replica.Downgrade{}, &Error{status: http.StatusNotImplemented, Text: "this agent cannot prepare a downgrade", Hint: "upgrade trinas on this node"}
	})
}

// PrepareDowngrade implements the request of Downgrader.PrepareDowngrade.
func (c *Client) PrepareDowngrade(ctx context.Context, release string) (replica.Downgrade, error) {
	return postDowngrade.ask(ctx, c, nil, release)
}
