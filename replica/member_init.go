package replica

import (
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"

	"trinas/replica/transport"
)

// Init creates a new cluster in an unused data directory, with this node as its first member. It
// returns a token with which another node can join (see NewToken).
func Init(opt Options, clusterName, nodeName string) (token string, err error) {
	opt = opt.withDefaults()
	if err := errors.Join(checkName("cluster", clusterName), checkName("node", nodeName)); err != nil {
		return "", err
	}
	if err := unused(opt); err != nil {
		return "", err
	}
	if err := checkAdvertise(opt.Advertise); err != nil {
		return "", err
	}
	if err := prepare(opt); err != nil {
		return "", undo(opt, err)
	}
	if token, err = makeCluster(opt, clusterName, nodeName); err != nil {
		return "", undo(opt, err)
	}
	return token, nil
}

// makeCluster creates the cluster's CA, the initial cluster state and the first node's identity.
func makeCluster(opt Options, clusterName, nodeName string) (token string, err error) {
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
	err = identity{Format: identityFormat, Cluster: id.String(), ClusterName: clusterName, Node: cluster.FirstNode,
		Name: nodeName, CA: string(ca), Cert: string(cert), Key: string(key)}.commit(opt)
	return text, err
}
