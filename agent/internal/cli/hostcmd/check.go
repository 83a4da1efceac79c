package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/check"
	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/preflight"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/disk"
)

func (c *Commands) CheckCommand() *cobra.Command {
	var configPath string
	var network bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check this node's set-up, and say how to fix it",
		Long: `Checks the agent and its unit, versions, ports, file systems, ZFS properties, the disk, memory,
clocks, the network to the other nodes in both directions, packet sizes, certificates, mount options
and whether alerts can be sent. It prints one line for each, with the fix. It checks the file
system and the disk of each named pool too. On Proxmox it lists the storages that offer qcow2, and
the disks that are qcow2 or lack discard.

As root it also tests the agent's next start, with the user and in the sandbox of trinas.service:
the configuration, the access to the data directory, and the formats of the stored data. Run it
after each change to trinas.toml.

It also prints the values of log.limit, memory.tables, resync.rate and verify.rate, which by default
follow the machine and the data. It warns if one of them, or a memory limit of the agent's control
group, is too small for the data on this node.

It works with or without a running agent, also before "trinas init". It changes nothing and takes at
most 10 seconds. The disk test makes up to 200 synced writes of 4 KiB on each disk.

With --network it measures the links between all nodes instead: latency, bandwidth and path MTU, in
each direction. This needs running agents. It loads one direction at a time for about 2 seconds,
with less than 512 MiB, so guests may be slower meanwhile. Fallback links and links to a witness
are not loaded. A node that is down or too old is named, and the others are measured.

The exit status is 0 if all is well, 1 for warnings and 2 for errors.`,
		Example: `  trinas check
  trinas check --json
  trinas check --network`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if network {
				return c.checkNetwork(cmd.Context())
			}
			found := c.findings(cmd.Context(), configPath, !cmd.Flags().Changed("config"))
			worst := check.Worst(found)
			report := struct {
				Status check.Level     `json:"status"`
				Checks []check.Finding `json:"checks"`
			}{worst, found}
			if err := c.Print(term.Result{Value: report, Text: term.Show(found, base.FindingsText).Text}); err != nil {
				return err
			}
			if worst == check.OK {
				return nil
			}
			return base.ExitStatus(worst)
		},
	}
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	cmd.Flags().BoolVar(&network, "network", false, "measure latency, bandwidth and MTU between all nodes; this loads the links")
	return cmd
}

// findings gathers what is known of the node and has it checked.
func (c *Commands) findings(ctx context.Context, configPath string, optional bool) []check.Finding {
	var found []check.Finding
	bad := func(what string, err error, do string) {
		found = append(found, check.Finding{Check: what, Level: check.Error, Text: err.Error(), Do: do})
	}
	// The sandbox comes first: root would hang with a configuration that is a link into /etc/pve.
	var unit *preflight.Unit
	var fault *preflight.Fault
	if configPath == config.Path {
		unit = c.OwnUnit(ctx)
	}
	if unit != nil {
		fault = unit.Run(ctx, preflight.ConfigOnly, base.PreflightLimit)
	}
	cfg := config.Default()
	if fault == nil {
		if loaded, err := loadValid(configPath, optional); err == nil {
			cfg = loaded
		} else {
			fault = preflight.ConfigFault(err)
		}
	}
	alerts := make(chan check.Finding, 1)
	go func() { alerts <- c.alertFinding(ctx, cfg.Alert) }()
	s := check.Subject{Config: cfg, Version: c.Version}
	st, err := c.askAgent(ctx, &s)
	if err != nil {
		bad("agent", err, "systemctl status trinas; journalctl -u trinas")
	}
	scope := preflight.ScopeOf(st)
	switch {
	case fault != nil:
	case unit != nil:
		fault = unit.Run(ctx, scope, base.PreflightLimit)
	case scope != preflight.Diskless: // the agent may have another state directory than this command knows
		fault = preflight.Run(preflight.Subject{Load: func() (config.Config, error) { return s.Config, nil }, ConfigFile: configPath}, scope)
	}
	if fault != nil {
		found = append(found, check.Finding{Check: fault.Part, Level: check.Error, Text: fault.Cause, Do: fault.Next})
	} else if unit != nil {
		found = append(found, check.Finding{Check: preflight.Sandbox, Text: "the agent would start with its user and in its sandbox"})
	}
	if scope == preflight.Diskless { // the other checks would touch a disk that may hang
		bad("data", errors.New("this node runs without its data disk: "+preflight.DiskFailure(st)), "see trinas health; the other checks need that disk")
	}
	if scope == preflight.Diskless || fault != nil && fault.Hangs {
		return append(found, <-alerts)
	}
	member, err := replica.Inspect(disk.OS(s.Config.DataDir))
	switch {
	case err == nil:
		s.Member = &member
	case !errors.Is(err, replica.ErrNoIdentity) && (fault == nil || fault.Part != preflight.Data):
		bad("data", err, "see the error; trinas rescue reads the volumes of a damaged node")
	}
	if r := member.Removed; r != nil {
		found = append(found, check.Finding{Check: "node", Level: check.Error, Text: r.What(), Do: r.Next()})
	}
	if s.Peers == nil {
		s.Peers = othersOf(member)
	}
	found = append(found, check.Run(ctx, s, check.This())...)
	return append(found, <-alerts)
}

// askAgent fills in what a running agent says; none is no error.
func (c *Commands) askAgent(ctx context.Context, s *check.Subject) (control.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, base.AskTimeout)
	defer cancel()
	client := c.Client()
	st, err := client.Status(ctx)
	if errors.Is(err, control.ErrNoAgent) {
		return st, nil
	}
	if err != nil {
		return st, err
	}
	s.AgentPID, s.AgentState, s.AgentVersion = st.Agent.PID, st.Agent.State, st.Agent.Version
	s.Serving, s.Waiting = st.Agent.NFS != "", st.Status == nil
	s.Config.DataDir = st.Agent.DataDir // the agent may have been told otherwise by a flag
	if st.Agent.NFS != "" {
		s.Config.NFS.Listen = strings.Split(st.Agent.NFS, ",")
	}
	if st.Status == nil {
		return st, nil
	}
	s.Address = st.Node.Address
	if own, err := netip.ParseAddrPort(st.Node.Address); err == nil && !listensOn(s.Config, own) {
		s.Config.Peer.Listen = own.String()
	}
	s.Nodes = st.Nodes
	s.Limits, s.TableBytes, s.PoolBytes = st.Agent.Limits, st.Agent.TableBytes, map[string]uint64{}
	for _, v := range st.Volumes {
		for _, r := range v.Replicas {
			if pool := v.PoolOf(r); r.Node == st.Node.Name && pool != "" {
				if s.DataBytes += v.UsedBytes; pool != replica.DefaultPool {
					s.PoolBytes[pool] += v.UsedBytes
				}
			}
		}
	}
	s.Split, s.Margin = st.Cluster.Split, st.Margin
	s.Peers = []replica.Member{}
	for _, n := range st.Nodes {
		if n.ID != st.Node.ID {
			s.Peers = append(s.Peers, replica.Member{ID: n.ID, Name: n.Name, Address: n.Address, Witness: n.Witness})
		}
	}
	probe, err := client.Probe(ctx)
	if err != nil {
		return st, fmt.Errorf("ask the other nodes: %w", err)
	}
	s.Probe = &probe
	return st, nil
}

// listensOn tells whether peer.listen takes connections to an address: it does not where the agent
// was started with other flags than the file has.
func listensOn(cfg config.Config, own netip.AddrPort) bool {
	listen, err := netip.ParseAddrPort(cfg.Peer.Listen)
	return err == nil && listen.Port() == own.Port()
}

func othersOf(m replica.Membership) []replica.Member {
	var out []replica.Member
	for _, other := range m.Members {
		if other.ID != m.ID {
			out = append(out, other)
		}
	}
	return out
}
