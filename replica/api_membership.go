package replica

import (
	"context"

	"trinas/replica/transport"
)

// This file has the exported methods about members and their keys. internal/membership, internal/keys,
// internal/eviction and internal/survive implement them.

// RenewKeys replaces the cluster's certificate authority (CA). This invalidates the previous CA
// key, of which every data node has a copy. Running members get certificates from the new CA within
// seconds, and the others when they return. Keys reports the progress.
func (n *Node) RenewKeys(ctx context.Context) error { return n.keys.Renew(ctx) }

// Keys queries the other nodes and returns the certificate status of every member.
func (n *Node) Keys(ctx context.Context) Keys { return n.keys.Progress(ctx) }

var _ transport.RemovalHandler = (*Node)(nil)

// Farewell returns the removal notice for a node that is not a peer, or nil if the node is not a
// former member (transport.RemovalHandler).
func (n *Node) Farewell(node uint64) []byte { return n.eviction.Farewell(node) }

// Dismissed handles a peer's notice that this node is no longer a member
// (transport.RemovalHandler).
func (n *Node) Dismissed(by uint64, raw []byte) { n.eviction.Dismissed(by, raw) }

// Survive makes this node continue without the nodes named in without, which are permanently lost
// or hold data that is to be discarded. It forces each volume that has a replica on this node and
// no remaining majority, and fences that volume's active images. Data that only the named nodes had
// is lost, and they can never be members again.
//
// volumes names the volumes to force even though the local replica is incomplete. If do is false,
// Survive is a dry run that only reports the outcome for each volume.
//
// Survive is refused if this node, or any node that it reaches, can reach one of the named nodes.
// It is also refused if no group needs to be forced.
func (n *Node) Survive(ctx context.Context, without, volumes []string, do bool) (Survival, error) {
	return n.recovery.Survive(ctx, without, volumes, do)
}
