package hostcmd

import (
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/daemon"
	"trinas/agent/internal/preflight"
	"trinas/agent/internal/term"
	"trinas/agent/journal"
)

// agentFlags are the keys of the configuration that a flag overrides.
type agentFlags struct {
	configPath string
	example    bool
	pprof      string
	preflight  string             // a preflight.Scope
	set        map[string]*string // flag name to value
}

func (c *Commands) AgentCommand() *cobra.Command {
	f := &agentFlags{set: map[string]*string{}}
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Run this node's agent",
		Long: `Runs the agent, which keeps this node's replicas and serves all volumes over NFS and NBD. Normally
systemd starts it.

On SIGTERM or an interrupt the agent hands its primaries over to other nodes and exits. If the data
directory fails or is not mounted, it serves its guests from the other nodes. If the node is in no
cluster, it waits for "trinas init" or "trinas join". "trinas status" shows what it is waiting for.`,
		Example: `  trinas agent --example >/etc/trinas/trinas.toml
  trinas agent --log-level debug`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.example {
				_, err := c.Out.Write(config.Example())
				return err
			}
			load := func() (config.Config, error) { return f.load(cmd) }
			if f.preflight != "" {
				fault := preflight.Run(preflight.Subject{Load: load, ConfigFile: f.dataDirSource(cmd), InUnit: true}, preflight.Scope(f.preflight))
				c.JSON = true
				return c.Print(term.Result{Value: fault})
			}
			cfg, err := load()
			if err != nil {
				return err
			}
			log := slog.New(journal.New(c.ErrOut, cfg.Level()))
			err = daemon.Run(cmd.Context(), daemon.Options{
				Config: cfg, LoadConfig: load, ConfigFile: f.dataDirSource(cmd), Version: c.Version, Log: log, Pprof: f.pprof, OwnsProcess: true,
			})
			if err != nil && journal.Connected() {
				log.Error(err.Error(), "event", "agent-failed")
				return base.ExitStatus(1) // told
			}
			return err
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.configPath, "config", config.Path, "configuration `file`")
	flags.BoolVar(&f.example, "example", false, "print the example configuration with all defaults, and exit")
	flags.StringVar(&f.pprof, "pprof", "", "serve runtime profiles at this loopback `address`")
	_ = flags.MarkHidden("pprof") // the flag was defined in the line above
	_ = flags.SetAnnotation("pprof", base.MayBeEmpty, []string{})
	flags.StringVar(&f.preflight, preflight.Flag, "", "test this `scope` of a start in the unit's sandbox, and exit")
	_ = flags.MarkHidden(preflight.Flag)
	for _, o := range overrides() {
		f.set[o.flag] = flags.String(o.flag, "", o.usage)
		_ = flags.SetAnnotation(o.flag, base.MayBeEmpty, []string{}) // it replaces the file's value
	}
	return cmd
}

// override is a key of the configuration that has a flag. The control socket's flag is the root
// command's own.
type override struct {
	flag, usage string
	set         func(*config.Config, string)
}

func overrides() []override {
	return []override{
		{"data-dir", "`directory` of this node's replicas (data_dir)", func(c *config.Config, v string) { c.DataDir = v }},
		{"node", "`name` of this node (node.name)", func(c *config.Config, v string) { c.Node.Name = v }},
		{"peer-listen", "`address` to listen on for other nodes (peer.listen)", func(c *config.Config, v string) { c.Peer.Listen = v }},
		{"peer-advertise", "`address` advertised to other nodes (peer.advertise)", func(c *config.Config, v string) { c.Peer.Advertise = v }},
		{"nfs-listen", "comma-separated `addresses` of the NFS server (nfs.listen)",
			func(c *config.Config, v string) { c.NFS.Listen = config.SplitAddresses(v) }},
		{"portmap", "auto or off (nfs.portmap)", func(c *config.Config, v string) { c.NFS.Portmap = v }},
		{"log-level", "debug, info, warn or error (log_level)", func(c *config.Config, v string) { c.LogLevel = v }},
	}
}

// dataDirSource returns the file that the data directory comes from, or "" if a flag sets it.
func (f *agentFlags) dataDirSource(cmd *cobra.Command) string {
	if cmd.Flags().Changed("data-dir") {
		return ""
	}
	return f.configPath
}

// load reads the configuration file, puts the flags over it and checks the result. Only the file
// at the usual place may be missing.
func (f *agentFlags) load(cmd *cobra.Command) (config.Config, error) {
	cfg, err := config.Load(f.configPath, !cmd.Flags().Changed("config"))
	if err != nil {
		return cfg, err
	}
	for _, o := range overrides() {
		if cmd.Flags().Changed(o.flag) {
			o.set(&cfg, *f.set[o.flag])
		}
	}
	cfg.StateDir = stateDirOf(cmd, cfg)
	if socket := cmd.Flags().Lookup("socket"); socket != nil && socket.Changed {
		cfg.Control.Socket = socket.Value.String()
	}
	if err := cfg.Validate(); err != nil {
		return cfg, fmt.Errorf("configuration: %w", err)
	}
	return cfg, nil
}

// stateDirOf returns the state directory of the agent that a command's --config and --data-dir name.
// The default one belongs to the machine's own agent, which needs neither flag.
func stateDirOf(cmd *cobra.Command, cfg config.Config) string {
	own := cmd.Flags().Lookup("config").Value.String() == config.Path && !cmd.Flags().Changed("data-dir")
	if !own && cfg.StateDir == config.Default().StateDir {
		return ""
	}
	return cfg.StateDir
}
