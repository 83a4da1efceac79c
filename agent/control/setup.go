package control

import (
	"context"
	"net/http"
)

// SetupOptions are the admin's choices for a node that creates or joins a cluster (level 8). An
// empty field leaves the choice to the configuration, and then to the member that admits the node.
type SetupOptions struct {
	DataDir string `json:"data_dir,omitempty"` // an absolute path
	Network string `json:"network,omitempty"`  // in CIDR notation
}

// Storage describes the disk that holds a data directory.
type Storage struct {
	DataDir    string `json:"data_dir"`
	Device     string `json:"device"` // or the ZFS dataset
	Mount      string `json:"mount"`
	FileSystem string `json:"file_system"`
	OnRoot     bool   `json:"on_root"` // it is the root file system
	FreeBytes  uint64 `json:"free_bytes"`
	TotalBytes uint64 `json:"total_bytes"`
}

// Setup is the disk and the network that a new member uses.
type Setup struct {
	Storage
	Address    string   `json:"address"`   // advertised to the other nodes
	Network    string   `json:"network"`   // the chosen one, or else that of Interface
	Interface  string   `json:"interface"` // empty if Address is not this host's, as behind NAT
	OnCorosync bool     `json:"on_corosync"`
	Warnings   []string `json:"warnings"`
}

// Created is the answer to POST /v1/init.
type Created struct {
	Invitation
	Setup Setup `json:"setup,omitzero"`
}

type joinAnswer struct {
	Setup Setup `json:"setup,omitzero"`
}

// SetupAgent is an Agent that takes SetupOptions.
type SetupAgent interface {
	// InitWith is Agent.Init with options.
	InitWith(ctx context.Context, cluster, node string, o SetupOptions) (Created, error)
	// JoinWith is Agent.Join with options.
	JoinWith(ctx context.Context, node, address, token string, witness bool, o SetupOptions) (Setup, error)
}

// InitWith is Init with options. An agent below level 8 refuses any option, and reports no Setup.
func (c *Client) InitWith(ctx context.Context, cluster, node string, o SetupOptions) (Created, error) {
	var out Created
	err := c.do(ctx, http.MethodPost, "/v1/init", initRequest{Cluster: cluster, Node: node, SetupOptions: o}, &out)
	return out, err
}

// JoinWith is Join with options. An agent below level 8 refuses any option, and reports no Setup.
func (c *Client) JoinWith(ctx context.Context, node, address, token string, witness bool, o SetupOptions) (Setup, error) {
	var out joinAnswer
	err := c.do(ctx, http.MethodPost, "/v1/join", joinRequest{Node: node, Address: address, Token: token, Witness: witness, SetupOptions: o}, &out)
	return out.Setup, err
}

func (s *Server) init(w http.ResponseWriter, r *http.Request) {
	var req initRequest
	if !read(w, r, &req) {
		return
	}
	if agent, ok := s.agent.(SetupAgent); ok {
		created, err := agent.InitWith(r.Context(), req.Cluster, req.Node, req.SetupOptions)
		finish(w, created, err)
	} else if noOptions(w, req.SetupOptions) {
		inv, err := s.agent.Init(r.Context(), req.Cluster, req.Node)
		finish(w, inv, err)
	}
}

func (s *Server) join(w http.ResponseWriter, r *http.Request) {
	var req joinRequest
	if !read(w, r, &req) {
		return
	}
	if agent, ok := s.agent.(SetupAgent); ok {
		setup, err := agent.JoinWith(r.Context(), req.Node, req.Address, req.Token, req.Witness, req.SetupOptions)
		finish(w, joinAnswer{setup}, err)
	} else if noOptions(w, req.SetupOptions) {
		finish(w, struct{}{}, s.agent.Join(r.Context(), req.Node, req.Address, req.Token, req.Witness))
	}
}

// noOptions refuses options on behalf of an agent that would ignore them.
func noOptions(w http.ResponseWriter, o SetupOptions) bool {
	if o != (SetupOptions{}) {
		refuse(w, http.StatusNotImplemented, &Error{Text: "this agent takes no data directory or network", Hint: "set them in its configuration"})
	}
	return o == SetupOptions{}
}
