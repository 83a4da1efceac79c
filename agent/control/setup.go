package control

import "context"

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
	return postInit.call(ctx, c, initRequest{Cluster: cluster, Node: node, SetupOptions: o})
}

// JoinWith is Join with options. An agent below level 8 refuses any option, and reports no Setup.
func (c *Client) JoinWith(ctx context.Context, node, address, token string, witness bool, o SetupOptions) (Setup, error) {
	out, err := postJoin.call(ctx, c, joinRequest{Node: node, Address: address, Token: token, Witness: witness, SetupOptions: o})
	return out.Setup, err
}
