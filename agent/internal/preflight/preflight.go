// Package preflight answers one question: would this program start and serve here? It examines the
// configuration, the access to the directories, and the formats of the stored data. The package asks
// before it restarts the agent. So do trinas check, trinas node ok-to-stop and the running agent.
//
// Run answers for the calling process. Unit.Run answers for trinas.service, whose user and sandbox
// can reach less than root.
//
// It must never change a file or take a lock, because an agent may be running.
//
// Floor 7.
package preflight

import (
	"errors"
	"fmt"
	"net/netip"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/agent/internal/setup"
	"trinas/replica"
	"trinas/replica/disk"
)

// Scope says what the next start needs. That depends on what the node has now: a restart must not
// lose anything, but it need not repair anything.
type Scope string

// The scopes. Each includes the configuration.
const (
	ConfigOnly Scope = "configuration"
	Diskless   Scope = "diskless" // the state directory; the data disk, which may hang, is not touched
	Member     Scope = "member"   // a data directory that holds a node
	AnyNode    Scope = "any"      // a data directory, which may be empty
)

// ScopeOf returns the scope for an agent that has this status.
func ScopeOf(st control.Status) Scope {
	switch {
	case st.Status == nil:
		return AnyNode
	case DiskFailure(st) != "":
		return Diskless
	}
	return Member
}

// DiskFailure returns why the agent that has this status runs without its data disk, or "".
func DiskFailure(st control.Status) string {
	if st.Status == nil {
		return ""
	}
	for _, n := range st.Nodes {
		if n.ID == st.Node.ID {
			return n.Diskless
		}
	}
	return ""
}

// The values of Fault.Part. They are also names in the output of trinas check.
const (
	Configuration = "configuration"
	Data          = "data"
	Sandbox       = "unit"
)

// Fault is the reason why a start would fail, or would leave the node without its data.
type Fault struct {
	Part  string `json:"part"`
	Cause string `json:"cause"`
	Next  string `json:"next"`
	// Hangs says that the test has not finished, so a caller should not touch the disk either.
	Hangs bool `json:"-"`
}

func newFault(part, cause, next string) *Fault { return &Fault{Part: part, Cause: cause, Next: next} }

// ConfigFault returns the Fault for an error of loading or validating the configuration.
func ConfigFault(err error) *Fault {
	return newFault(Configuration, err.Error(), "correct it; the agent does not start with it")
}

// Subject is the agent whose start is examined.
type Subject struct {
	// Load returns the validated configuration, as the agent would get it.
	Load func() (config.Config, error)
	// ConfigFile is the file that the data directory comes from, or "" if a flag sets it.
	ConfigFile string
	// InUnit says that this process has the user and the sandbox of trinas.service. A start then
	// gets root's files from trinas-data.service.
	InUnit bool

	// skipPools is for the running agent. That has opened the pools itself, and would lose a thread at each
	// look at one that hangs.
	skipPools bool
}

// Run returns the first fault, or nil. It blocks while a disk in its scope hangs. It reads a few small
// files, one header for each volume, and a few of the log.
func Run(s Subject, scope Scope) *Fault {
	cfg, err := s.Load()
	if err != nil {
		return ConfigFault(err)
	}
	if listen, err := netip.ParseAddrPort(cfg.Peer.Listen); err == nil && scope != AnyNode && !canListen(listen.Addr()) {
		return newFault(Configuration, fmt.Sprintf("peer.listen = %q: this machine does not have that address", cfg.Peer.Listen),
			fmt.Sprintf("set another one in trinas.toml, or \"0.0.0.0:%s\" for all", config.PeerPort))
	}
	switch scope {
	case ConfigOnly:
		return nil
	case Diskless:
		return checkStateDir(cfg)
	}
	return s.checkDataDir(cfg, scope)
}

func canListen(ip netip.Addr) bool {
	return ip.IsUnspecified() || ip.IsLoopback() || config.HasAddress(ip.WithZone(""))
}

func checkStateDir(cfg config.Config) *Fault {
	const cause, next = "this node runs without its data disk, and needs its state directory for that: ",
		"correct state_dir in trinas.toml, or repair the data disk first (trinas health)"
	if cfg.StateDir == "" {
		return newFault(Data, cause+"state_dir is empty", next)
	}
	member, err := replica.InspectStateDir(disk.OS(cfg.StateDir))
	if errors.Is(err, replica.ErrNoIdentity) {
		return newFault(Data, cause+cfg.StateDir+" holds no node", next)
	}
	if err != nil {
		return newFault(Data, cause+err.Error(), next)
	}
	return checkIdentity(cfg, member)
}

func (s Subject) checkDataDir(cfg config.Config, scope Scope) *Fault {
	dir := cfg.DataDir
	if s.InUnit {
		if fault := checkAccess(dir); fault != nil {
			return fault
		}
	}
	look := setup.This(cfg, s.ConfigFile).Look
	if s.InUnit && belongsToRoot(dir) {
		look = func() error { return datadir.LookForDisk(dir) }
	}
	if missing, ok := errors.AsType[*datadir.Missing](look()); ok {
		return newFault(Data, missing.Dir+": "+missing.Cause, missing.Do)
	}
	member, err := replica.Inspect(disk.OS(dir))
	if err == nil {
		err = replica.CheckFormats(disk.OS(dir))
	}
	if err == nil && !s.skipPools {
		err = checkPools(member.Pools, func(dir string) error { return replica.CheckFormats(disk.OS(dir)) })
	}
	switch {
	case errors.Is(err, replica.ErrNoIdentity) && scope == Member:
		return newFault(Data, "data_dir "+dir+" does not hold this node",
			"set data_dir in trinas.toml to the directory that the running agent uses; trinas node move-data moves the data")
	case errors.Is(err, replica.ErrNoIdentity), s.InUnit && endsWithStart(err, dir):
		return nil
	case err != nil:
		return newFault(Data, err.Error(), "see the error; trinas rescue reads the volumes of a damaged node")
	}
	return checkIdentity(cfg, member)
}

// checkIdentity finds the keys that name another node, as in a file that was copied from there.
func checkIdentity(cfg config.Config, member replica.Membership) *Fault {
	if at, err := netip.ParseAddrPort(cfg.Peer.Advertise); err == nil && !config.HasAddress(at.Addr()) {
		for _, other := range member.Members {
			if other.ID != member.ID && other.Address == at.String() {
				return newFault(Configuration, fmt.Sprintf("peer.advertise = %q is the address of node %s", cfg.Peer.Advertise, other.Name),
					"remove peer.advertise from trinas.toml, or set it to this node's address")
			}
		}
	}
	if !cfg.Node.Given || cfg.Node.Name == member.Node {
		return nil
	}
	return newFault(Configuration, fmt.Sprintf("node.name is %q, but this is node %q", cfg.Node.Name, member.Node),
		fmt.Sprintf("set node.name to %q in trinas.toml", member.Node))
}
