package replica

import (
	"context"
	"fmt"

	"trinas/replica/cluster"
	"trinas/replica/internal/membership"
	"trinas/replica/transport"
)

// This file has the exported methods about members and their keys. internal/membership, internal/keys,
// internal/eviction and internal/survive implement them.

// Init creates a new cluster in an unused data directory, with this node as its first member. It
// returns a token with which another node can join (see NewToken).
func Init(opt Options, clusterName, nodeName string) (token string, err error) {
	return membership.Init(opt.setup(), clusterName, nodeName)
}

// Join makes this node a member of the cluster that the node at addr (host:port) belongs to. After
// an error, Join leaves nothing in the data directory. If an attempt is interrupted, the next one
// cleans up its leftovers, both here and in the cluster. The token stays valid for the same name or
// address until the node has caught up with the cluster.
func Join(ctx context.Context, opt Options, nodeName, addr, token string) error {
	return membership.Join(ctx, opt.setup(), nodeName, addr, token)
}

// AskSettings asks the member at addr for its settings, before Join. It needs no disk. A member
// whose version predates the request has none. Errors are those that Join would return.
func AskSettings(ctx context.Context, opt Options, nodeName, addr, token string) (JoinSettings, error) {
	return membership.AskSettings(ctx, opt.setup(), nodeName, addr, token)
}

func (o Options) setup() membership.Setup {
	o = o.withDefaults()
	return membership.Setup{Disk: o.Disk, Advertise: o.Advertise, Subnet: o.Subnet, Witness: o.Witness, SegmentBytes: o.SegmentBytes,
		Version: o.Version, Log: o.Log, WallClock: o.WallClock, RequestJoin: o.RequestJoin}
}

// NewToken creates a token with which one node can join within an hour. If node is not empty, only
// the node of that name may use the token, and it replaces any earlier token for that node.
func (n *Node) NewToken(ctx context.Context, node string) (string, error) {
	return n.membership.NewToken(ctx, node)
}

// ReplaceToken creates a token that lets one new node join within an hour as the replacement for
// the named node. The new node takes over the old node's replicas, and its name if it asks for it.
// The old node leaves the cluster.
func (n *Node) ReplaceToken(ctx context.Context, name string) (string, error) {
	return n.membership.ReplaceToken(ctx, name)
}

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

// Subnet returns the Options.Subnet with which this node was created.
func (n *Node) Subnet() string { return n.identity.Subnet }

// AwaitVoter returns once this node has the cluster state and is a voter in the cluster group,
// which takes a few seconds after Join. Until then the node adds nothing to the cluster's fault
// tolerance. A witness only waits until it is no longer pending.
func (n *Node) AwaitVoter(ctx context.Context) error {
	for {
		if g := n.replicas.Get(cluster.Group); g != nil {
			if st, _ := g.Status(); st.Votes(n.id) {
				return nil
			}
		}
		if s := n.cluster.State(); s.IsWitness(n.id) && s.Node(n.id).Pending == 0 {
			return nil
		}
		if err := n.env.Pause(ctx, 4); err != nil {
			return fmt.Errorf("node %s was admitted, but has not caught up with the cluster: %w; see trinas status here and on another node, and whether %s can be reached from there",
				n.identity.Name, err, n.opt.Advertise)
		}
	}
}
