package cli

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/grant"
	"trinas/agent/internal/setup"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/text"
)

// resumed is the result of trinas node resume.
type resumed struct {
	Node    string   `json:"node"`
	Cluster string   `json:"cluster"`
	DataDir string   `json:"data_dir"`
	Pools   []string `json:"pools"`
	Running bool     `json:"running"` // the agent runs as that node
}

func (c *cli) nodeResume() *cobra.Command {
	var configPath string
	cmd := &cobra.Command{
		Use:   "resume [DIR]",
		Short: "Continue as the node on this host's data disk, after a reinstallation",
		Long: `Recognizes the node in the data directory DIR, and continues as that node with its replicas and its
pools. Run it after the host's system disk was lost and reinstalled. Nothing is erased, and the node
only catches up on the writes that it has missed.

Give the host its old name, and mount the data disk and the pools' disks where they were, for
example with "trinas prepare". Without DIR, the command searches the mounted disks. It also gives
the files to the user trinas, whose ID may have changed. Repeat it for a pool whose disk you mount
later.

Settings in trinas.toml were on the system disk: set them again first.`,
		Example: `  trinas node resume
  trinas node resume /srv/trinas`,
		Args: cobra.MaximumNArgs(1),
		ValidArgsFunction: func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg, err := loadValid(configPath, !cmd.Flags().Changed("config"))
			if err != nil {
				return err
			}
			result, err := c.resume(cmd.Context(), setup.This(cfg, configPath), args)
			if err != nil {
				return err
			}
			return c.print(term.Show(result, resumedText))
		},
	}
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`, which names the data directory")
	return cmd
}

func (c *cli) resume(ctx context.Context, h setup.Host, args []string) (resumed, error) {
	dir, err := dirToResume(h, args)
	if err != nil {
		return resumed{}, err
	}
	m, err := h.CheckResume(dir)
	if err != nil {
		return resumed{}, err
	}
	isCurrent := dir == filepath.Clean(h.Config.DataDir)
	st, unreachable := c.client().Status(ctx)
	if other, err := h.CheckResume(h.Config.DataDir); !isCurrent && (other.Node != "" || err == nil || st.Status != nil) {
		return resumed{}, fmt.Errorf("this host is a member of a cluster already, with the data directory %s: "+
			"to give that node up for the one in %s, see trinas wipe --help", h.Config.DataDir, dir)
	}
	if err := giveToAgent(h, dir, m, isCurrent); err != nil {
		return resumed{}, err
	}
	result := resumed{Node: m.Node, Cluster: m.Cluster, DataDir: dir, Pools: []string{}, Running: unreachable == nil}
	for _, p := range m.Pools {
		result.Pools = append(result.Pools, p.Name)
	}
	if unreachable != nil {
		return result, nil
	}
	return result, c.awaitResumed(ctx)
}

func dirToResume(h setup.Host, args []string) (string, error) {
	if len(args) > 0 {
		return absoluteDir("directory", args[0])
	}
	if _, err := h.CheckResume(h.Config.DataDir); err == nil {
		return filepath.Clean(h.Config.DataDir), nil
	}
	dirs := h.FindOwnNode()
	if len(dirs) == 0 {
		dirs = h.FindNodeDirs() // CheckResume says what is wrong with it
	}
	switch len(dirs) {
	case 0:
		return "", errors.New("no mounted disk holds a node: mount the data disk, or name the data directory: trinas node resume DIR")
	case 1:
		return dirs[0], nil
	}
	return "", fmt.Errorf("%s each hold a node: name the right one: trinas node resume DIR", text.List(dirs, "and"))
}

// giveToAgent gives a node's files to the agent's user, and makes dir the data directory unless it is that already.
func giveToAgent(h setup.Host, dir string, m replica.Membership, isCurrent bool) error {
	user, isService := grant.OwnerOf(config.Default().StateDir)
	if isService = isService && filepath.Clean(h.ConfigFile) == config.Path; !isService {
		return h.Choose(dir)
	}
	for _, p := range m.Pools {
		if err := user.GivePool(p.Path); err != nil {
			return err
		}
	}
	if isCurrent { // the agent has got it from trinas-data.service
		return nil
	}
	policy, err := policyFor(user)
	if err == nil {
		err = policy.GiveNode(dir)
	}
	if err != nil {
		return fmt.Errorf("give %s to the user %s: %w", dir, grant.UserName, err)
	}
	return user.Do(func() error { return h.Choose(dir) })
}

// resumeTimeout is how long the agent may take to open the node. A large volume takes minutes.
const resumeTimeout = 10 * time.Minute

// awaitResumed returns once the agent runs as a member, with its data disk and its pools.
func (c *cli) awaitResumed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	const poolTries = 10 // the agent attaches a pool within a second
	const dataDirTimeout = 30 * time.Second
	for tries, began := 0, time.Now(); ; {
		st, err := c.client().Status(ctx)
		switch {
		case err != nil:
		case st.Agent.Removed != "":
			return fmt.Errorf("%s: %s", st.Agent.Removed, st.Agent.Next)
		case st.Status == nil && time.Since(began) > dataDirTimeout && !slices.Contains([]string{control.Waiting, "starting"}, st.Agent.State):
			return fmt.Errorf("the data directory is recorded, but the agent cannot use it yet, and is %s", st.Agent.State)
		case st.Status != nil && st.Agent.State == control.Running:
			if tries++; missingDisks(st) == nil || tries > poolTries {
				return missingDisks(st)
			}
		}
		if timing.Sleep(ctx, moveLook) != nil {
			return fmt.Errorf("the data directory is recorded, but the agent does not run as that node yet: %w; see trinas health and journalctl -u trinas", ctx.Err())
		}
	}
}

func missingDisks(st control.Status) error {
	if st.Node.Diskless != "" {
		return fmt.Errorf("node %s runs without its data disk: %s", st.Node.Name, st.Node.Diskless)
	}
	var errs []error
	for _, p := range st.Node.PoolList() {
		if p.Unavailable != "" {
			errs = append(errs, fmt.Errorf("node %s runs again, but its pool %s is unavailable: %s; mount its disk at %s, and repeat trinas node resume",
				st.Node.Name, p.Name, p.Unavailable, p.Path))
		}
	}
	return errors.Join(errs...)
}

func resumedText(r resumed) string {
	words := fmt.Sprintf("This host is node %s of cluster %s again, with its data in %s.\n", r.Node, r.Cluster, r.DataDir)
	if len(r.Pools) > 0 {
		words += fmt.Sprintf("Its pools: %s.\n", strings.Join(r.Pools, ", "))
	}
	if !r.Running {
		return words + "Start the agent: systemctl start trinas\n"
	}
	return words + "trinas status shows how it catches up.\n"
}

// checkNotReinstalled keeps trinas init from creating a second cluster beside this host's old node.
func checkNotReinstalled(node string) error {
	cfg, err := loadValid(config.Path, true)
	if err != nil {
		return nil // the agent has its own copy, and decides
	}
	if node != "" {
		cfg.Node.Name = node
	}
	for _, dir := range setup.This(cfg, config.Path).FindOwnNode() {
		return fmt.Errorf("%s holds node %s: %s; to create another cluster instead, name its data directory with --data-dir", dir, cfg.Node.Name, setup.ResumeAdvice(dir))
	}
	return nil
}
