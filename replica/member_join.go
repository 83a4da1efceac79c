package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"trinas/replica/cluster"

	"trinas/replica/transport"
)

// joinFormat is the version of the two messages below. Nodes join with the same one only.
const joinFormat = 1

// joinFormatOf is another one for a witness, so that a version that knows none does not admit it as a node with data.
func joinFormatOf(witness bool) int {
	if witness {
		return joinFormat + 1
	}
	return joinFormat
}

// joinRequest is what a joining node sends, joinAnswer what it gets. The first release leaves the secret out where the member's certificate
// looks expired to it.
type joinRequest struct {
	Format  int    `json:"format"`
	Version string `json:"version"` // of the program, for messages to people
	Secret  string `json:"secret,omitempty"`
	Name    string `json:"name"`
	Address string `json:"address"`
	CSR     string `json:"csr"`
	Time    int64  `json:"time"` // nanoseconds since 1970
	Keys    bool   `json:"keys"` // it can change over to a new authority; the first release does not say it

	Witnesses bool `json:"witnesses"`         // it knows what they are
	Witness   bool `json:"witness,omitempty"` // it is to be one
}

type joinAnswer struct {
	Cluster     string           `json:"cluster"`
	ClusterName string           `json:"cluster_name"`
	Node        uint64           `json:"node"`
	CA          string           `json:"ca"`
	Cert        string           `json:"cert"`
	Peers       []cluster.Member `json:"peers"`

	Keys map[uint64]string `json:"keys,omitempty"` // what the others are known by
}

// mostClockDifference is how far a joining node's clock may be off: file times come from whichever
// node is primary, so clocks must roughly agree.
const mostClockDifference = time.Minute

// Join makes this node a member of the cluster that the node at addr (host:port) belongs to. After
// an error nothing of it is left in the data directory. What an attempt that was cut short left
// behind, here or in the cluster, the next one clears: the same token is good for the same name or
// address until the node has arrived.
func Join(ctx context.Context, opt Options, nodeName, addr, token string) error {
	opt = opt.withDefaults()
	if err := checkName("node", nodeName); err != nil {
		return err
	}
	if err := unused(opt); err != nil {
		return err
	}
	if err := checkAdvertise(opt.Advertise); err != nil {
		return err
	}
	if addr == opt.Advertise {
		return fmt.Errorf("%s is this node's own address: name a node that is a member of the cluster", addr)
	}
	parts := strings.Split(strings.TrimSpace(token), ".")
	if len(parts) != 3 || parts[0] != cluster.TokenPrefix {
		return errors.New("the token is not one that trinas token prints: copy it whole")
	}
	if err := prepare(opt); err != nil {
		return undo(opt, err)
	}
	id, err := askToJoin(ctx, opt, nodeName, addr, parts[1], parts[2])
	if err != nil {
		return undo(opt, fmt.Errorf("join through %s: %w", addr, err))
	}
	if err := id.write(opt); err != nil {
		return undo(opt, err)
	}
	return nil
}

func askToJoin(ctx context.Context, opt Options, nodeName, addr, secret, fingerprint string) (identity, error) {
	key, csr, err := transport.NewKey()
	if err != nil {
		return identity{}, err
	}
	request, err := json.Marshal(joinRequest{Format: joinFormatOf(opt.Witness), Version: opt.Version, Secret: secret, Name: nodeName,
		Address: opt.Advertise, CSR: string(csr), Time: time.Now().UnixNano(), Keys: true, Witnesses: true, Witness: opt.Witness})
	if err != nil {
		return identity{}, err
	}
	raw, err := opt.RequestJoin(ctx, addr, fingerprint, request)
	if err != nil {
		return identity{}, err
	}
	var a joinAnswer
	if err := json.Unmarshal(raw, &a); err != nil {
		return identity{}, fmt.Errorf("decode its answer: %w: install the same version of trinas on both nodes", err)
	}
	id := identity{Format: identityFormatOf(opt.Witness), Witness: opt.Witness, Cluster: a.Cluster, ClusterName: a.ClusterName, Node: a.Node,
		Name: nodeName, CA: a.CA, Cert: a.Cert, Key: string(key), Peers: a.Peers, Keys: a.Keys}
	if err := id.transport().Validate(); err != nil {
		return identity{}, fmt.Errorf("its answer does not hold together: %w", err)
	}
	return id, nil
}

func checkAdvertise(addr string) error {
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return fmt.Errorf("address for the other nodes %q: %w; set peer.advertise to host:port", addr, err)
	}
	return nil
}

// AwaitVoter returns when this node knows the cluster and has a vote in it, some seconds after Join.
// Until then the cluster cannot yet lose another node on its account.
func (n *Node) AwaitVoter(ctx context.Context) error {
	for {
		if g := n.group(cluster.Group); g != nil {
			if st, _ := g.Status(); st.Votes(n.id) {
				return nil
			}
		}
		if s := n.cluster.State(); s.IsWitness(n.id) && s.Node(n.id).Pending == 0 {
			return nil
		}
		if err := n.pause(ctx, nil, 4); err != nil {
			return fmt.Errorf("node %s was admitted, but has not caught up with the cluster: %w; see trinas status here and on another node, and whether %s can be reached from there",
				n.identity.Name, err, n.opt.Advertise)
		}
	}
}
