// Package membership creates a cluster, joins one, and admits other nodes with tokens. It keeps the
// voters of the cluster group in line with the members.
//
// A refused request must never change anything, on either side. Floor 3.
package membership

import (
	"context"

	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
)

// Network is the part of the transport that a Registry uses.
type Network interface {
	Connected(to uint64) bool
}

// Config holds what a Registry needs from the node.
type Config struct {
	*env.Env
	Cluster  *catalog.Catalog
	Peers    *peers.Table
	Replicas *local.Table
	Net      Network

	Version string // of the program, for messages
	// Identity returns the current content of node.json.
	Identity func() *datadir.Identity
	// Reach returns an error unless something listens at addr.
	Reach func(ctx context.Context, addr string) error
	// Settings returns the choices that a joining node inherits.
	Settings func() (JoinSettings, error)
}

// Registry admits nodes on behalf of one member. All its state is in the cluster log.
type Registry struct{ Config }
