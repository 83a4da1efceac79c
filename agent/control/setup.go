package control

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"trinas/agent/internal/timing"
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
	// KernelSettings describes what trinas-memory.service changes for the whole host.
	KernelSettings []string `json:"kernel_settings,omitempty"`
	// Restarting is set if the node was diskless. Its agent then opens the data directory after it has
	// answered. A Client waits for that.
	Restarting bool `json:"restarting,omitempty"`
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
	out, err := postInit.call(ctx, c, initRequest{Cluster: cluster, Node: node, SetupOptions: o})
	return out, cmp.Or(err, c.awaitRestart(ctx, out.Setup))
}

// JoinWith is Join with options. An agent below level 8 refuses any option, and reports no Setup.
func (c *Client) JoinWith(ctx context.Context, node, address, token string, witness bool, o SetupOptions) (Setup, error) {
	out, err := postJoin.call(ctx, c, joinRequest{Node: node, Address: address, Token: token, Witness: witness, SetupOptions: o})
	return out.Setup, cmp.Or(err, c.awaitRestart(ctx, out.Setup))
}

// DisklessAgent is an Agent that can run without its data disk.
type DisklessAgent interface {
	// RebuildNode makes an empty data directory this node's, and begins to copy the replicas there.
	RebuildNode(ctx context.Context) (Setup, error)
}

// LossAcceptingAgent is a DisklessAgent that can give up the only current copy of a volume.
type LossAcceptingAgent interface {
	// RebuildNodeAcceptingLoss is RebuildNode, although the old disk may have the only current copy of
	// the named volumes.
	RebuildNodeAcceptingLoss(ctx context.Context, volumes []string) (Setup, error)
}

func rebuildNode(a DisklessAgent, r request, _ none) (Setup, error) {
	if agent, ok := a.(LossAcceptingAgent); ok {
		return agent.RebuildNodeAcceptingLoss(r.ctx, r.query["accept_loss"])
	}
	return a.RebuildNode(r.ctx)
}

func (s *Server) disklessAgent() (DisklessAgent, error) {
	if agent, ok := s.agent.(DisklessAgent); ok {
		return agent, nil
	}
	return nil, &Error{status: http.StatusNotImplemented, Text: "this agent cannot run without its data disk", Hint: "use trinas node replace"}
}

// RebuildNode gives a diskless node its new, empty data directory. It returns once the node uses it.
func (c *Client) RebuildNode(ctx context.Context) (Setup, error) {
	return c.RebuildNodeAcceptingLoss(ctx, nil)
}

// RebuildNodeAcceptingLoss is RebuildNode, although the old disk may have the only current copy of the
// named volumes. An agent below level 12 accepts that for all volumes.
func (c *Client) RebuildNodeAcceptingLoss(ctx context.Context, volumes []string) (Setup, error) {
	out, err := postRebuildNode.ask(ctx, c, url.Values{"accept_loss": volumes})
	return out, cmp.Or(err, c.awaitRestart(ctx, out))
}

// restartWait is how long an agent may take to open a new data directory.
const restartWait = time.Minute

// awaitRestart waits until the agent runs with its data directory, if it is Restarting.
func (c *Client) awaitRestart(ctx context.Context, s Setup) error {
	if !s.Restarting {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, restartWait)
	defer cancel()
	if timing.Poll(ctx, 100*time.Millisecond, func() (bool, error) {
		st, err := c.Status(ctx)
		return err == nil && st.Status != nil && st.Node.Diskless == "" && len(st.Nodes) > 0 && st.Agent.State == Running, nil
	}) != nil {
		return &Error{Text: fmt.Sprintf("the agent has prepared %s, but does not run with it yet", s.DataDir), Hint: "see trinas status, and journalctl -u trinas"}
	}
	return nil
}
