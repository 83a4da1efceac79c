package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/peers"
	"trinas/replica/transport"
)

// joinFormat is the version of joinRequest and joinAnswer. Both sides of a join must use the same
// version.
const joinFormat = 1

// joinFormatOf returns the format of a join request. A witness uses a different format, so that a
// version without witness support does not admit it as a data node.
func joinFormatOf(witness bool) int {
	if witness {
		return joinFormat + 1
	}
	return joinFormat
}

// joinRequest is the request of a joining node, and joinAnswer is the response. The first release
// omits Secret if the member's certificate looks expired to it.
type joinRequest struct {
	Format  int    `json:"format"`
	Version string `json:"version"` // program version, for error messages
	Secret  string `json:"secret,omitempty"`
	Name    string `json:"name"`
	Address string `json:"address"`
	CSR     string `json:"csr"`
	Time    int64  `json:"time"` // nanoseconds since 1970
	peers.Offer
	Witness bool `json:"witness,omitempty"` // the node joins as a witness
}

type joinAnswer struct {
	Cluster     string           `json:"cluster"`
	ClusterName string           `json:"cluster_name"`
	Node        uint64           `json:"node"`
	CA          string           `json:"ca"`
	Cert        string           `json:"cert"`
	Peers       []cluster.Member `json:"peers"`

	Keys map[uint64]string `json:"keys,omitempty"` // key fingerprints of the other nodes
}

// maxClockSkew is the maximum clock skew of a joining node. File timestamps come from
// whichever node is the leader, so the clocks must roughly agree.
const maxClockSkew = time.Minute

// Join makes this node a member of the cluster that the node at addr (host:port) belongs to. See
// replica.Join.
func Join(ctx context.Context, opt Setup, nodeName, addr, token string) error {
	if err := catalog.CheckName("node", nodeName); err != nil {
		return err
	}
	if err := datadir.CheckUnused(opt.Disk); err != nil {
		return err
	}
	if err := addresses.Check(opt.Advertise); err != nil {
		return err
	}
	if addr == opt.Advertise {
		return fmt.Errorf("%s is this node's own address: name a node that is a member of the cluster", addr)
	}
	secret, fingerprint, err := splitToken(token)
	if err != nil {
		return err
	}
	if err := datadir.Prepare(opt.Disk, opt.Witness, opt.SegmentBytes, opt.Log); err != nil {
		return datadir.Undo(opt.Disk, err)
	}
	id, err := askToJoin(ctx, opt, nodeName, addr, secret, fingerprint)
	if err != nil {
		return datadir.Undo(opt.Disk, fmt.Errorf("join through %s: %w", addr, err))
	}
	if err := id.Commit(opt.Disk); err != nil {
		return datadir.Undo(opt.Disk, err)
	}
	return nil
}

// splitToken returns a token's secret, and the fingerprint of the cluster's CA.
func splitToken(token string) (secret, fingerprint string, err error) {
	parts := strings.Split(strings.TrimSpace(token), ".")
	if len(parts) != 3 || parts[0] != cluster.TokenPrefix {
		return "", "", errors.New("the token is not one that trinas token prints: copy it whole")
	}
	return parts[1], parts[2], nil
}

func askToJoin(ctx context.Context, opt Setup, nodeName, addr, secret, fingerprint string) (datadir.Identity, error) {
	key, csr, err := transport.NewKey()
	if err != nil {
		return datadir.Identity{}, err
	}
	request, err := json.Marshal(joinRequest{Format: joinFormatOf(opt.Witness), Version: opt.Version, Secret: secret, Name: nodeName,
		Address: opt.Advertise, CSR: string(csr), Time: time.Now().UnixNano(), Offer: peers.OwnOffer(), Witness: opt.Witness})
	if err != nil {
		return datadir.Identity{}, err
	}
	raw, err := opt.RequestJoin(ctx, addr, fingerprint, request)
	if err != nil {
		return datadir.Identity{}, err
	}
	var a joinAnswer
	if err := json.Unmarshal(raw, &a); err != nil {
		return datadir.Identity{}, fmt.Errorf("decode its answer: %w: install the same version of trinas on both nodes", err)
	}
	id := datadir.Identity{Format: datadir.FormatOf(opt.Witness), Witness: opt.Witness, Subnet: opt.Subnet, Cluster: a.Cluster, ClusterName: a.ClusterName, Node: a.Node,
		Name: nodeName, CA: a.CA, Cert: a.Cert, Key: string(key), Peers: a.Peers, Keys: a.Keys}
	if err := id.Transport().Validate(); err != nil {
		return datadir.Identity{}, fmt.Errorf("its answer is inconsistent: %w", err)
	}
	return id, nil
}
