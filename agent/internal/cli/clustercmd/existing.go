package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/setup"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/cluster"
)

// This file has --if-not-exists, with which a playbook can run twice.

func addIfNotExists(cmd *cobra.Command, value *bool) {
	cmd.Flags().BoolVar(value, "if-not-exists", false, "succeed without a change if exactly this exists already")
}

// change is part of the JSON of each command that has the flag.
type change struct {
	Changed bool `json:"changed"`
}

// errAbsent is the result of a comparison that finds nothing.
var errAbsent = errors.New("it does not exist")

// unlessExists calls create, unless the flag is set and compare finds something in the status. compare returns
// errAbsent, or how that differs from the request. It is asked again after a failure, because playbooks run on all
// nodes at once, and nodes also join automatically.
func (c *Commands) unlessExists(ctx context.Context, flag bool, compare func(control.Status) error, create func() error) (change, error) {
	look := func() error {
		if !flag {
			return errAbsent
		}
		st, err := c.Client().Status(ctx)
		if err != nil || st.Status == nil {
			return errAbsent // create reports the cause
		}
		return compare(st)
	}
	if err := look(); !errors.Is(err, errAbsent) {
		return change{}, err
	}
	err := create()
	if err != nil && look() == nil {
		return change{}, nil
	}
	return change{Changed: true}, err
}

// wantedNode is what trinas init and trinas join ask for. Empty texts match anything.
type wantedNode struct {
	control.SetupOptions
	cluster, name string
	witness       bool
	member, token string
}

func (w wantedNode) compare(st control.Status) error {
	own, _ := netip.ParseAddrPort(st.Node.Address) // an invalid address is in no network
	network, _ := config.ParseNetwork("--network", w.Network)
	var how string
	switch {
	case w.cluster != "" && w.cluster != st.Cluster.Name:
		how = "not to " + w.cluster + ": correct --name, or see trinas wipe --help"
	case w.member != "" && !w.namesCluster(st):
		how = "not to that of " + w.member + ": correct the address and the token, or see trinas wipe --help"
	case w.name != "" && !strings.EqualFold(w.name, st.Node.Name):
		how = "its name is " + st.Node.Name + ": correct --node"
	case w.witness != st.Node.Witness:
		how = "has the other role: correct --witness, or see trinas node replace --help"
	case w.DataDir != "" && w.DataDir != filepath.Clean(st.Agent.DataDir):
		how = "has its data in " + st.Agent.DataDir + ": correct --data-dir, or see trinas node move-data --help"
	case w.Network != "" && !network.Contains(own.Addr()):
		how = "has the address " + st.Node.Address + ": correct --network, or set peer.network in trinas.toml"
	default:
		return nil
	}
	return fmt.Errorf("this node belongs to cluster %s already, and %s", st.Cluster.Name, how)
}

// namesCluster accepts the address too, because a token does not identify a cluster whose keys were renewed.
func (w wantedNode) namesCluster(st control.Status) bool {
	return strings.HasSuffix(w.token, "."+st.Cluster.Authority) || slices.ContainsFunc(st.Nodes, func(n replica.NodeStatus) bool {
		return n.Address == w.member || n.Address == net.JoinHostPort(strings.Trim(w.member, "[]"), config.PeerPort)
	})
}

// enterUnlessMember is unlessExists for trinas init and trinas join. For an existing member, it fills in chosen.
func (c *Commands) enterUnlessMember(ctx context.Context, flag bool, w wantedNode, chosen *control.Setup, enter func() error) (change, error) {
	return c.unlessExists(ctx, flag, func(st control.Status) error {
		if st.Node.Diskless == "" { // otherwise its disk may hang
			*chosen = setup.This(config.Default(), "").Describe(setup.Plan{DataDir: st.Agent.DataDir, Address: st.Node.Address}, nil)
			chosen.Warnings = []string{} // the first run has given them
		}
		return w.compare(st)
	}, enter)
}

// wantedVolume is what trinas volume create asks for.
type wantedVolume struct {
	name, pool string
	replicas   int // 0: any
	noTrash    bool
}

func (w wantedVolume) compare(st control.Status) error {
	_, err := w.find(st)
	return err
}

func (w wantedVolume) find(st control.Status) (v replica.VolumeStatus, err error) {
	i := slices.IndexFunc(st.Volumes, func(v replica.VolumeStatus) bool { return v.Name == w.name })
	if i < 0 {
		return v, errAbsent
	}
	v = st.Volumes[i]
	pool, wantedPool := cmp.Or(v.Settings[cluster.PoolSetting], replica.DefaultPool), cmp.Or(w.pool, replica.DefaultPool)
	replicas := len(slices.DeleteFunc(v.DataNodes(), func(node string) bool { return slices.Contains(v.Leaving, node) }))
	switch {
	case pool != wantedPool:
		err = fmt.Errorf("volume %s exists in pool %s: correct --pool, or run trinas volume set %[1]s --pool %[3]s", v.Name, pool, wantedPool)
	case w.replicas != 0 && w.replicas != replicas:
		err = fmt.Errorf("volume %s exists, and its number of replicas is %d: correct --replicas, or run trinas volume replicas %[1]s %[3]d", v.Name, replicas, w.replicas)
	case w.noTrash && v.TrashSec != 0:
		err = fmt.Errorf("volume %s exists, and has a trash: leave out --no-trash, or run trinas volume set %[1]s --trash off", v.Name)
	}
	return v, err
}

// primaryTimeout is how long a volume that another node has just created may take to be usable.
const primaryTimeout = 15 * time.Second

// awaitPrimary returns an existing volume once it can be used, as a new one can.
func (c *Commands) awaitPrimary(ctx context.Context, w wantedVolume) (v replica.VolumeStatus, err error) {
	waiting, cancel := context.WithTimeoutCause(ctx, primaryTimeout, fmt.Errorf("volume %s exists, but has no primary: see trinas health", w.name))
	defer cancel()
	err = timing.Poll(waiting, base.PollInterval, func() (bool, error) {
		st, err := c.Client().Status(ctx)
		if err != nil || st.Status == nil {
			return false, cmp.Or(err, replica.ErrNoIdentity)
		}
		v, err = w.find(st)
		return v.Primary != "", err
	})
	return v, err
}
