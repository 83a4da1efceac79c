// Package setup chooses the data directory and the address of a new node, describes and judges that
// choice and that of a pool's directory, and moves a stopped node to another data directory.
//
// It must never edit the admin's configuration file, and never let an inherited data directory fall
// onto the root file system.
//
// Floor 6.
package setup

import (
	"context"
	"fmt"
	"net/netip"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/filesystem"
	"trinas/agent/internal/reclaim"
	"trinas/agent/internal/thin"
	"trinas/replica"
)

// Host is the machine that is set up.
type Host struct {
	Config config.Config // in effect, and validated
	// ConfigFile is the file that Config.DataDir comes from, and may be missing. It is empty if a
	// flag of the agent has set the directory, which no command can then change.
	ConfigFile string
	// DefaultDir is the value of data_dir that counts as not chosen.
	DefaultDir string
	Machine    filesystem.Machine
	ThinPools  *thin.Watcher // may be nil
	// Grant asks root to make a directory usable (grant.Client). It is nil outside trinas.service.
	Grant func(dir string, create bool) error
}

// This returns the machine that the program runs on.
func This(c config.Config, configFile string) Host {
	return Host{Config: c, ConfigFile: configFile, DefaultDir: config.Default().DataDir, Machine: filesystem.This()}
}

// Request is what the choice for a new node depends on, apart from the Host.
type Request struct {
	control.SetupOptions
	Witness   bool
	Member    string               // host:port of the member that admits the node; empty for the first node
	Inherited replica.JoinSettings // that member's
}

// Plan is the choice for a new node.
type Plan struct {
	DataDir string
	Address string // to advertise
	Subnet  string // the storage network to remember, if any

	witness  bool
	warnings []string
}

// Plan chooses a data directory and an address. It changes nothing but the owner of an empty directory.
func (h Host) Plan(ctx context.Context, r Request) (Plan, error) {
	p := Plan{witness: r.Witness}
	if err := h.chooseAddress(ctx, r, &p); err != nil {
		return Plan{}, err
	}
	if err := h.chooseDataDir(r, &p); err != nil {
		return Plan{}, err
	}
	return p, nil
}

// Describe reports the disk and the network of a plan that was carried out. corosync lists this
// node's addresses in corosync.conf.
func (h Host) Describe(p Plan, corosync []string) control.Setup {
	s := control.Setup{Storage: h.storage(p.DataDir), Address: p.Address, Network: p.Subnet}
	s.Warnings = append([]string{}, p.warnings...)
	if s.Network == "" {
		s.Network = h.Config.Peer.Network
	}
	own, _ := netip.ParseAddrPort(p.Address) // Plan has made it
	if network, err := netip.ParsePrefix(s.Network); err != nil || !network.Contains(own.Addr()) {
		s.Network = ""
	}
	if link, ok := config.InterfaceOf(own.Addr().String()); ok {
		s.Interface, s.OnCorosync = link.Name, carries(link.Name, corosync)
		if s.Network == "" {
			s.Network = link.Address.Masked().String()
		}
	}
	s.Warnings = append(s.Warnings, storageWarnings(s.Storage, p.witness)...)
	if !p.witness {
		s.KernelSettings = reclaim.Texts(reclaim.Settings(h.Machine.Root))
	}
	if s.OnCorosync && !p.witness {
		s.Warnings = append(s.Warnings, corosyncWarning(s.Interface, len(corosync)))
	}
	return s
}

// carries reports whether a network interface has one of the addresses.
func carries(name string, addresses []string) bool {
	for _, host := range addresses {
		if link, ok := config.InterfaceOf(host); ok && link.Name == name {
			return true
		}
	}
	return false
}

func corosyncWarning(name string, links int) string {
	if links > 1 {
		return fmt.Sprintf("replication shares %s with one of corosync's %d links, and can delay it: "+
			"make sure that corosync prefers another link", name, links)
	}
	return fmt.Sprintf("replication shares %s with corosync's only link, and delays there can make HA fence nodes: "+
		"set peer.network in trinas.toml to a separate network on every node, and restart the agents", name)
}

// Settings returns what a member passes on to the nodes that join through it. address is the one
// that it advertises, and subnet is its Plan.Subnet.
func (h Host) Settings(address, subnet string) (replica.JoinSettings, error) {
	var s replica.JoinSettings
	c := WithSubnet(h.Config, subnet)
	own, _ := netip.ParseAddrPort(address) // an invalid address is in no network
	// A member that peer.advertise has taken out of its network does not send others there.
	if network, err := netip.ParsePrefix(c.Peer.Network); err == nil && network.Contains(own.Addr()) {
		s.Subnet = network.Masked().String()
	}
	if h.ConfigFile == "" {
		return s, nil
	}
	choice, err := config.LoadChoice(h.ConfigFile)
	if err == nil && choice.Redirects() {
		s.DataDir, s.OwnDisk = choice.DataDir, !h.storage(choice.DataDir).OnRoot
	}
	return s, err
}

// WithSubnet returns c with a node's remembered network in place of an empty peer.network.
func WithSubnet(c config.Config, subnet string) config.Config {
	if c.Peer.Network == "" {
		c.Peer.Network = subnet
	}
	return c
}
