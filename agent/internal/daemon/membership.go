package daemon

import (
	"context"
	"fmt"
	"net"
	"os"
	"runtime/metrics"
	"strings"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/setup"
	"trinas/replica"
)

// This file implements control.Agent.

// About describes the daemon.
func (d *daemon) About() control.About {
	memory := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/total:bytes"}}
	metrics.Read(memory)
	d.mu.Lock()
	defer d.mu.Unlock()
	nfs := ""
	if d.serving != nil {
		nfs = addressesText(d.serving.Addrs())
	}
	removed, next := "", ""
	if d.removed != nil {
		removed, next = d.removed.What(), d.removed.Next()
	}
	var limits config.Limits
	var tables int64
	joinError := d.joinError
	if d.services != nil {
		limits, tables, joinError = d.limits, d.services.node.TableMemory(), ""
	}
	return control.About{
		Removed: removed, Next: next, Limits: limits, TableBytes: tables, JoinError: joinError,
		Version: d.version, Level: control.Level, State: d.state, DataDir: d.config.DataDir, NFS: nfs,
		PID: os.Getpid(), UptimeSec: int64(time.Since(d.started) / time.Second),
		HeapBytes: memory[0].Value.Uint64(), MemoryBytes: memory[1].Value.Uint64(),
	}
}

// Cluster returns the node, or why there is none.
func (d *daemon) Cluster() (control.Cluster, error) {
	s, err := d.currentServices()
	if err != nil {
		return nil, err
	}
	return s.guarded, nil
}

// Init is InitWith without options.
func (d *daemon) Init(ctx context.Context, cluster, name string) (control.Invitation, error) {
	created, err := d.InitWith(ctx, cluster, name, control.SetupOptions{})
	return created.Invitation, err
}

// InitWith makes this node the first of a new cluster.
func (d *daemon) InitWith(ctx context.Context, cluster, name string, o control.SetupOptions) (control.Created, error) {
	if cluster == "" || len(cluster) > 63 {
		return control.Created{}, fmt.Errorf("name of the cluster = %q: must be 1 to 63 bytes", cluster)
	}
	var token string
	chosen, err := d.enter(ctx, name, "", setup.Request{SetupOptions: o}, func(opt replica.Options, name string) (err error) {
		token, err = replica.Init(opt, cluster, name)
		d.founded = err == nil
		return err
	})
	if err != nil {
		return control.Created{}, err
	}
	first := replica.Status{Node: replica.NodeStatus{Address: chosen.Address}}
	return control.Created{Invitation: control.NewInvitation(first, token), Setup: chosen}, nil
}

// Join is JoinWith without options.
func (d *daemon) Join(ctx context.Context, name, address, token string, witness bool) error {
	_, err := d.JoinWith(ctx, name, address, token, witness, control.SetupOptions{})
	return err
}

// JoinWith makes this node a member of the cluster that the node at address belongs to. An address without a
// port gets the default one.
func (d *daemon) JoinWith(ctx context.Context, name, address, token string, witness bool, o control.SetupOptions) (control.Setup, error) {
	if _, _, err := net.SplitHostPort(address); err != nil {
		address = net.JoinHostPort(strings.Trim(address, "[]"), config.PeerPort)
	}
	r := setup.Request{SetupOptions: o, Witness: witness, Member: address}
	return d.enter(ctx, name, token, r, func(opt replica.Options, name string) error {
		opt.Witness = witness
		return replica.Join(ctx, opt, name, address, token)
	})
}

// enter chooses a data directory and an address, gives the directory an identity with makeIdentity, opens the
// node, and lets Run continue. An empty name means the configured one.
func (d *daemon) enter(ctx context.Context, name, token string, r setup.Request, makeIdentity func(replica.Options, string) error) (control.Setup, error) {
	if name == "" {
		name = d.config.Node.Name
	}
	if d.config.Node.Given && name != d.config.Node.Name {
		return control.Setup{}, fmt.Errorf("name of the node = %q: node.name is configured as %q; leave one of them out", name, d.config.Node.Name)
	}
	if err := config.ValidName("name of the node", name); err != nil {
		return control.Setup{}, err
	}
	d.entering.Lock()
	defer d.entering.Unlock()
	if err := d.mayEnter(ctx); err != nil {
		return control.Setup{}, err
	}
	plan, err := d.plan(ctx, name, token, r)
	if err != nil {
		return control.Setup{}, err
	}
	if d.diskFailure != nil {
		return d.enterAnew(ctx, name, plan, makeIdentity)
	}
	node, err := d.openNew(name, plan, makeIdentity)
	if err != nil {
		return control.Setup{}, err
	}
	d.setNode(node)
	return d.report(name, plan), node.AwaitVoter(ctx)
}

// mayEnter returns why this node cannot get an identity.
func (d *daemon) mayEnter(ctx context.Context) error {
	if node := d.currentNode(); node != nil && d.diskFailure == nil {
		st := node.Status(ctx)
		return &control.Error{
			Text: fmt.Sprintf("this node belongs to cluster %s already, as %s", st.Cluster.Name, st.Node.Name),
			Hint: "another cluster needs an empty data directory: set data_dir, or see trinas wipe --help",
		}
	}
	d.mu.Lock()
	lacks := d.lacks
	d.mu.Unlock()
	if lacks != nil {
		return fmt.Errorf("this node cannot be a cluster member yet: %w", lacks)
	}
	if removed := d.wasRemoved(); removed != nil {
		return removed
	}
	return nil
}

// openNew creates the identity and opens the node. It binds the port for the other nodes before it contacts
// the cluster. Otherwise a port that is in use would leave an unreachable member. Also, the cluster connects
// back before it admits a node.
func (d *daemon) openNew(name string, plan setup.Plan, makeIdentity func(replica.Options, string) error) (*replica.Node, error) {
	listener, err := net.Listen("tcp", d.config.Peer.Listen)
	if err != nil {
		return nil, fmt.Errorf("peer.listen: %w: stop what listens there (trinas check names it), or set another address", err)
	}
	var opt replica.Options
	err = d.inDataDir(plan.DataDir, func() error {
		opt = d.replicaOptions(d.deriveLimits(plan.Address))
		opt.Advertise, opt.Subnet, opt.Listener = plan.Address, plan.Subnet, listener
		return makeIdentity(opt, name)
	})
	if err != nil {
		listener.Close()
		return nil, err
	}
	node, err := replica.Open(opt)
	if err != nil {
		listener.Close()
		return nil, fmt.Errorf("this node is a member of the cluster now, but it cannot be opened: %w; fix that and restart the agent", err)
	}
	return node, nil
}
