package control

import (
	"context"
	"net/http"
)

// Configurer is a Cluster that can change any setting of a volume that admins may change. A new setting
// needs no new route, method or Level. Its method is that of replica.Node.
type Configurer interface {
	Configure(ctx context.Context, volume, key, value string) (shown string, err error)
}

// settingValue is the body and the answer of postSetting. Value is in the form that admins type.
type settingValue struct {
	Value string `json:"value"`
}

func (s *Server) configurer() (Configurer, error) {
	c, err := s.agent.Cluster()
	if configurer, ok := c.(Configurer); ok || err != nil {
		return configurer, err
	}
	return nil, &Error{Text: "this agent cannot change a volume's settings", Hint: "upgrade trinas on this node"}
}

func (s *Server) settingRoutes(mux *http.ServeMux) {
	serve(mux, postSetting, s.configurer, func(c Configurer, r request, in settingValue) (settingValue, error) {
		shown, err := c.Configure(r.ctx, r.name, r.PathValue("key"), in.Value)
		return settingValue{shown}, err
	})
}

// Configure implements the request of Configurer.Configure.
func (c *Client) Configure(ctx context.Context, volume, key, value string) (shown string, err error) {
	out, err := postSetting.call(ctx, c, settingValue{value}, volume, key)
	return out.Value, err
}
