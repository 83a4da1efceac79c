package membership

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/transport"
)

// Setup describes a node that is to create or join a cluster. replica.Options explains the fields.
type Setup struct {
	Disk         disk.FS
	Advertise    string
	Subnet       string
	Witness      bool
	SegmentBytes int64
	Version      string
	Log          *slog.Logger
	WallClock    func() time.Time
	RequestJoin  func(ctx context.Context, addr, caFingerprint string, request []byte) ([]byte, error)
}

// Init creates a new cluster in an unused data directory, with this node as its first member. See
// replica.Init.
func Init(opt Setup, clusterName, nodeName string) (token string, err error) {
	if err := errors.Join(catalog.CheckName("cluster", clusterName), catalog.CheckName("node", nodeName)); err != nil {
		return "", err
	}
	if err := datadir.CheckUnused(opt.Disk); err != nil {
		return "", err
	}
	if err := addresses.Check(opt.Advertise); err != nil {
		return "", err
	}
	if err := datadir.Prepare(opt.Disk, opt.Witness, opt.SegmentBytes, opt.Log); err != nil {
		return "", datadir.Undo(opt.Disk, err)
	}
	if token, err = makeCluster(opt, clusterName, nodeName); err != nil {
		return "", datadir.Undo(opt.Disk, err)
	}
	return token, nil
}

// makeCluster creates the cluster's CA, the initial cluster state and the first node's identity.
func makeCluster(opt Setup, clusterName, nodeName string) (token string, err error) {
	var id transport.ClusterID
	rand.Read(id[:])
	ca, caKey, err := transport.NewCA(id, clusterName, opt.WallClock())
	if err != nil {
		return "", err
	}
	key, csr, err := transport.NewKey()
	if err != nil {
		return "", err
	}
	cert, err := transport.SignNode(ca, caKey, csr, cluster.FirstNode, id, opt.WallClock())
	if err != nil {
		return "", err
	}
	text, tok := cluster.NewToken(ca, time.Now())
	if err := cluster.Write(opt.Disk, cluster.Saved{Index: 1, Term: 1, Conf: group.Configuration(cluster.FirstNode), State: cluster.State{
		Format: cluster.FirstFormat, Cluster: id.String(), Name: clusterName, CA: string(ca), CAKey: string(caKey),
		NextNode: cluster.FirstNode + 1, Tokens: []cluster.Token{tok},
		Nodes: []cluster.Member{{ID: cluster.FirstNode, Name: nodeName, Address: opt.Advertise}},
	}}); err != nil {
		return "", fmt.Errorf("write the cluster's state: %w", err)
	}
	err = datadir.Identity{Format: datadir.FormatOf(false), Subnet: opt.Subnet, Cluster: id.String(), ClusterName: clusterName, Node: cluster.FirstNode,
		Name: nodeName, CA: string(ca), Cert: string(cert), Key: string(key)}.Commit(opt.Disk)
	return text, err
}
