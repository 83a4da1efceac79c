package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica"
)

// Limits of a request to provide a volume. They are tight, because the caller holds the lock of Proxmox's storage.cfg.
const (
	provideTimeout = 20 * time.Second
	maxNodes       = 256
)

// provide makes sure that a volume can be a storage of a Proxmox cluster: every node has an agent that
// answers and is new enough, and the volume and its directories exist.
func (s *Server) provide(c Cluster, r request, in provideRequest) (Service, error) {
	ctx, cancel := context.WithTimeout(r.ctx, provideTimeout)
	defer cancel()
	level := pluginLevel
	if in.BlockNames {
		level = blockNamesLevel
	}
	if err := everyNode(ctx, c, in.Nodes, level); err != nil {
		return Service{}, err
	}
	service, err := c.AwaitService(ctx, r.name)
	if errors.Is(err, replica.ErrNoVolume) && in.Create {
		if _, err = s.createWithTrash(ctx, c, volumeRequest{Name: r.name}); err == nil {
			service, err = c.AwaitService(ctx, r.name)
		}
	}
	switch {
	case err != nil:
		return Service{}, err
	case !service.Serving:
		return Service{}, &Error{Text: service.Reason, Hint: "see trinas status"}
	}
	return s.withMount(service), c.MakeFolders(ctx, r.name, in.Folders)
}

// everyNode says which of Proxmox's nodes lack what the storage plugin needs. An agent's level stands for
// its node's plugin too, since one package has both.
func everyNode(ctx context.Context, c Cluster, nodes []string, level int) error {
	if len(nodes) > maxNodes {
		return fmt.Errorf("more than %d nodes", maxNodes)
	}
	status, peers := c.Status(ctx), c.Present(ctx)
	var lacking []string
	for _, node := range nodes {
		if why := lacks(status, peers, node, level); why != "" {
			lacking = append(lacking, node+": "+why)
		}
	}
	if lacking == nil {
		return nil
	}
	return &Error{
		Text: "every node of Proxmox needs trinas, and an agent that answers: " + strings.Join(lacking, "; "),
		Hint: "a node without the plugin would remove the storage when it saves storage.cfg, and an older plugin its newer options",
	}
}

// lacks says what keeps a node of Proxmox from using volumes; "" for nothing.
func lacks(status replica.Status, peers []replica.PeerProbe, node string, level int) string {
	member := slices.IndexFunc(status.Nodes, func(n replica.NodeStatus) bool { return !n.Joining && n.IsOn(node) })
	peer := slices.IndexFunc(peers, func(p replica.PeerProbe) bool { return member >= 0 && p.Node == status.Nodes[member].Name })
	switch {
	case status.Node.IsOn(node):
		return ""
	case member < 0 || peer < 0:
		return "not in this trinas cluster (apt install trinas there, see trinas status)"
	case peers[peer].Error != "":
		return "does not answer (" + peers[peer].Error + ")"
	case peers[peer].Level < level:
		return fmt.Sprintf("has trinas %s, which is too old (upgrade it there)", peers[peer].Version)
	}
	return ""
}
