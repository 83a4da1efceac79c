// Package check diagnoses the set-up of a node and says how to fix each problem.
//
// It must never make a lasting change or exceed its time limits. It must never touch a path below
// an NFS mount, because that can hang forever.
//
// Floor 5.
package check

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"trinas/agent/config"
	"trinas/agent/internal/filesystem"
	"trinas/replica"
)

// Subject is what is known of the node before anything is looked at.
type Subject struct {
	Config  config.Config
	Version string // of this program

	// The agent, when it runs.
	AgentPID     int // 0: it does not
	AgentState   string
	AgentVersion string
	Serving      bool // NFS
	Waiting      bool // for a cluster

	// The agent's limits and what counts against them; zero if it could not be asked.
	Limits     config.Limits
	TableBytes int64  // the memory of the tables of this node's replicas
	DataBytes  uint64 // the data in this node's replicas
	// PoolBytes is the part of DataBytes in each named pool.
	PoolBytes map[string]uint64

	Split   *replica.Split       // there are two clusters
	Margin  replica.Margin       // what may fail, as the agent knows
	Member  *replica.Membership  // nil: the data directory has no identity, or it could not be read
	Address string               // the node's own for the others, "": not known
	Peers   []replica.Member     // the other nodes
	Nodes   []replica.NodeStatus // all, as the agent knows them; none where it could not be asked
	Probe   *replica.Probe       // what the agent found out about them; nil when it could not be asked
}

// Host is the machine as the probes reach it. Tests put other things there.
type Host struct {
	Root    string // where /proc, /etc and /run are: "/"
	Dial    func(ctx context.Context, network, addr string) (net.Conn, error)
	PathMTU func(ctx context.Context, addr string) (PathMTU, error)
	Run     func(ctx context.Context, name string, args ...string) ([]byte, error)
	Synced  func() (bool, error)  // whether the kernel's clock is kept right
	Has     func(netip.Addr) bool // whether an address is one of this machine's; nil: all are
}

// This is the machine that the program runs on.
func This() Host {
	return Host{
		Root: "/", Dial: (&net.Dialer{}).DialContext, PathMTU: pathMTU, Synced: clockSynced, Has: config.HasAddress,
		Run: filesystem.This().Run,
	}
}

func (h Host) read(path string) ([]byte, error) { return os.ReadFile(filepath.Join(h.Root, path)) }

// probeTimeout bounds each probe; they run at the same time.
const probeTimeout = 4 * time.Second

// A look examines one thing.
type look func(context.Context, Subject, Host) []Finding

type probe struct {
	name name
	look look
}

// probes lists what is examined on a data node or on a witness, in the order of the output.
func probes(witness bool) (all []probe) {
	for _, p := range []struct {
		name              name
		onData, onWitness look // a witness skips what only guests' data needs
	}{
		{agentCheck, checkAgent, checkAgent},
		{configurationCheck, checkConfiguration, checkConfiguration},
		{marginCheck, checkMargin, checkMargin},
		{unitCheck, checkUnit, checkUnit},
		{unitCheck, checkOrder, checkOrder},
		{versionsCheck, checkVersions, checkVersions},
		{portsCheck, checkPorts, checkPorts},
		{fileSystemCheck, checkFileSystem, nil},
		{fileSystemCheck, checkFstab, checkFstab},
		{diskCheck, checkDisk, checkWitnessDisk},
		{memoryCheck, checkMemory, nil},
		{memoryCheck, checkReclaim, nil},
		{limitsCheck, checkLimits, nil},
		{machineCheck, checkMachine, checkWitnessMachine},
		{clockCheck, checkClock, checkClock},
		{addressesCheck, checkAddresses, checkAddresses},
		{networkCheck, checkNetwork, checkNetwork},
		{mtuCheck, checkMTU, checkMTU},
		{certificatesCheck, checkCertificates, checkCertificates},
		{mountsCheck, checkMounts, nil},
		{guestsCheck, checkGuests, nil},
		{guestsCheck, checkUPS, checkUPS},
	} {
		if !witness {
			all = append(all, probe{p.name, p.onData})
		} else if p.onWitness != nil {
			all = append(all, probe{p.name, p.onWitness})
		}
	}
	return all
}

// Run examines everything, within probeTimeout. The order of the findings is always the same.
func Run(ctx context.Context, s Subject, h Host) []Finding {
	return run(ctx, s, h, append(probes(s.isWitness()), poolProbes(s)...))
}

func run(ctx context.Context, s Subject, h Host, all []probe) []Finding {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	results := make([]chan []Finding, len(all))
	for i, p := range all {
		results[i] = make(chan []Finding, 1) // a probe that hangs in the kernel is left behind
		go func() { results[i] <- p.look(ctx, s, h) }()
	}
	// The wait goes a little beyond ctx, so that a probe that keeps to its limit can say what it has found.
	deadline, _ := ctx.Deadline()
	giveUp := deadline.Add(time.Second)
	var out []Finding
	for i, p := range all {
		select {
		case found := <-results[i]:
			out = append(out, found...)
			continue
		default:
		}
		select {
		case found := <-results[i]:
			out = append(out, found...)
		case <-time.After(time.Until(giveUp)):
			out = append(out, p.name.error(fmt.Sprintf("did not finish within %s", probeTimeout),
				"see the kernel's log (dmesg) for a disk or a mount that does not answer"))
		}
	}
	return out
}

func checkAgent(_ context.Context, s Subject, _ Host) []Finding {
	f := agentCheck.ok("runs (process %d): %s", s.AgentPID, s.AgentState)
	switch {
	case s.AgentPID == 0 && s.Member != nil:
		f = agentCheck.error(fmt.Sprintf("node %s of cluster %s has no agent running", s.Member.Node, s.Member.Cluster),
			"systemctl start trinas; journalctl -u trinas says why it stopped")
	case s.AgentPID == 0:
		f = agentCheck.warning("does not run", "systemctl start trinas")
	case s.Member != nil && s.Waiting:
		return []Finding{agentCheck.error(f.Text, "see journalctl -x -u trinas")}
	case s.Member != nil:
		f.Text += fmt.Sprintf(", node %s of cluster %s", s.Member.Node, s.Member.Cluster)
	}
	if s.Split != nil {
		return []Finding{f, clusterCheck.error(SplitText(s.Split), SplitNext)}
	}
	return []Finding{f}
}

func checkMargin(_ context.Context, s Subject, _ Host) []Finding {
	switch {
	case !s.Margin.Known():
		return nil
	case s.Margin.MayFail == 0:
		return []Finding{marginCheck.warning(s.Margin.String(), "see trinas status, and keep backups")}
	}
	return []Finding{marginCheck.ok("%s", s.Margin.String())}
}

// SplitNext says how to end one of two clusters.
const SplitNext = "decide which side's data to keep, and stop the other side's guests; on its nodes copy out what is needed, then systemctl stop trinas.socket trinas.service, " +
	"trinas wipe, systemctl start trinas, and trinas join with a token of the side that stays"

// SplitText says that there are two clusters.
func SplitText(s *replica.Split) string {
	return fmt.Sprintf("there are two clusters of this name since %s, with different data: one has this node, the other %s, which were declared lost or have declared this node lost",
		s.Since.Local().Format("2006-01-02 15:04:05"), strings.Join(s.Nodes, ", "))
}

const nextSameVersion = "install the same version on all nodes, one after the other"

func checkVersions(_ context.Context, s Subject, _ Host) []Finding {
	ours, whose := s.Version, "this program"
	var out []Finding
	if s.AgentVersion != "" {
		if s.AgentVersion != s.Version {
			out = append(out, versionsCheck.warning(
				fmt.Sprintf("this program is trinas %s, the running agent is %s", s.Version, s.AgentVersion), "systemctl restart trinas"))
		}
		ours, whose = s.AgentVersion, "the agent"
	}
	same := 0
	if s.Probe != nil {
		for _, p := range s.Probe.Peers {
			switch {
			case p.Error != "": // the network's matter
			case p.Version != ours:
				out = append(out, versionsCheck.warning(fmt.Sprintf("%s here is trinas %s, on %s it is %s", whose, ours, p.Node, p.Version),
					nextSameVersion))
			default:
				same++
			}
		}
	}
	if out == nil {
		out = []Finding{versionsCheck.ok("trinas %s here and on %d other nodes", ours, same)}
	}
	return out
}
