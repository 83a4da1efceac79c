package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/prepare"
	"trinas/agent/internal/reclaim"
	"trinas/agent/internal/setup"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/agent/pve"
	"trinas/replica/text"
)

type prepareFlags struct {
	config, pool, dir, size string
	dryRun, yes             bool
}

func (c *Commands) PrepareCommand() *cobra.Command {
	var f prepareFlags
	cmd := &cobra.Command{
		Use:   "prepare [SOURCE]",
		Short: "Create and mount this node's storage on a disk, in LVM or in ZFS",
		Long: `Creates a file system for this node's data, and mounts it now and at every boot. "trinas init" and
"trinas join" then use it. Without SOURCE, the command lists what this host offers, and recommends
one. SOURCE is one of these:

- A blank disk or partition, such as /dev/sdb. It gets ext4.
- A volume group, such as pve. A new logical volume there gets ext4.
- A thin pool, such as pve/data, which Proxmox calls local-lvm. A new thin volume there gets ext4,
  which is mounted with discards.
- A ZFS pool, such as rpool. It gets datasets for the data and the log, with a quota and a
  reservation.

It recommends only space that is shown to be local, this host's alone, and unused. It refuses the
storage of a guest or of several hosts.

The command shows its plan, and asks. It never erases a device that is in use or has a signature,
and never shrinks or removes anything. A file system of trinas is only mounted, as "trinas node
resume" needs it after a reinstallation. You can repeat the command, also after an interruption.

The mount point is the node's data directory, or /srv/trinas if it has chosen none. With --pool, it
is the pool's directory, or /srv/trinas-NAME for a new pool, which is then added to the node. For a
disk that replaces another, the command prints the next step.`,
		Example: `  trinas prepare
  trinas prepare /dev/nvme1n1
  trinas prepare pve/data --size 500G --yes
  trinas prepare /dev/sdb --pool hdd`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 && f.yes {
				return errors.New("--yes needs a source: trinas prepare lists what this host offers")
			}
			if os.Geteuid() != 0 {
				return errors.New("only root can examine the disks: run this as root")
			}
			cfg, err := loadValid(f.config, !cmd.Flags().Changed("config"))
			if err != nil {
				return err
			}
			h := setup.This(cfg, f.config)
			request, err := f.request(h)
			if err != nil {
				return err
			}
			if len(args) == 0 {
				return c.listSources(cmd.Context(), h, f, request)
			}
			request.Source = args[0]
			return c.prepare(cmd, h, f, request)
		},
	}
	cmd.Flags().StringVar(&f.size, "size", "", "`size` to take in LVM or ZFS (default: 80 % of the free space)")
	cmd.Flags().StringVar(&f.pool, "pool", "", "prepare the pool with this `name`, and not the data directory")
	cmd.Flags().StringVar(&f.dir, "dir", "", "mount it at this `directory`")
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "only show the plan")
	cmd.Flags().BoolVar(&f.yes, "yes", false, "do not ask")
	cmd.Flags().StringVar(&f.config, "config", config.Path, "configuration `file`, which names the data directory")
	// Both flags were defined in the lines above.
	_ = cmd.MarkFlagDirname("dir")
	_ = cmd.RegisterFlagCompletionFunc("pool", c.CompletePool)
	return cmd
}

func (f prepareFlags) request(h setup.Host) (r prepare.Request, err error) {
	if f.dir != "" {
		if f.dir, err = base.AbsoluteDir("--dir", f.dir); err != nil {
			return r, err
		}
	}
	if r, err = h.PrepareRequest(f.pool, f.dir); err != nil || f.size == "" {
		return r, err
	}
	if r.SizeBytes, err = text.ParseBytes(f.size); err == nil && r.SizeBytes < 1<<20 {
		err = errors.New(`it is too small: write a number with a unit, such as "500G"`)
	}
	if err != nil {
		return r, fmt.Errorf("--size: %w", err)
	}
	return r, nil
}

// sourceListing is the result of trinas prepare without a source.
type sourceListing struct {
	Sources     []prepare.Source `json:"sources"`
	Dir         string           `json:"directory"`
	Mounted     string           `json:"mounted,omitempty"` // the device that the directory has already
	Recommended string           `json:"recommended,omitempty"`
	Command     string           `json:"command,omitempty"`
	// Better is a disk that needs the admin's decision: see its field next. Alternative then takes the place of Command.
	Better      string `json:"better,omitempty"`
	Alternative string `json:"alternative,omitempty"`
	// RootFileSystem is its type, if it is the only place for a new node's data.
	RootFileSystem string `json:"root_file_system,omitempty"`
}

func (c *Commands) listSources(ctx context.Context, h setup.Host, f prepareFlags, r prepare.Request) error {
	sources, err := f.disks(h, r).Sources(ctx)
	l := sourceListing{Sources: append([]prepare.Source{}, sources...), Dir: r.Dir}
	ready, better := prepare.Recommend(sources, r.Purpose)
	switch m, _ := h.Machine.MountOf(r.Dir); {
	case m.Dir == r.Dir:
		l.Mounted = m.Source
	case better.Name != "":
		l.Better, l.Alternative = better.Name, f.command(ready, r)
	case ready.Name != "":
		l.Recommended, l.Command = ready.Name, f.command(ready, r)
	case err == nil && r.Purpose == prepare.ForData && !h.IsMember() && h.IsOnRoot(h.Config.DataDir):
		l.RootFileSystem = m.Type
	}
	if err != nil {
		err = fmt.Errorf("the list is incomplete: %w", err)
	}
	return cmp.Or(c.Print(term.Show(l, sourcesText)), err)
}

// arguments repeats the flags that choose the directory.
func (f prepareFlags) arguments(dir string) (words string) {
	if f.pool != "" {
		words += " --pool " + f.pool
	}
	if f.dir != "" {
		words += " --dir " + dir
	}
	return words
}

// command returns "" for the zero Source.
func (f prepareFlags) command(s prepare.Source, r prepare.Request) string {
	if s.Name == "" {
		return ""
	}
	return "trinas prepare " + s.Name + f.arguments(r.Dir)
}

// disks returns the host, whose advice keeps the admin's flags.
func (f prepareFlags) disks(h setup.Host, r prepare.Request) prepare.Host {
	disks := prepare.This(pve.Dir(h.Config.PVE.Dir))
	disks.Arguments = f.arguments(r.Dir)
	return disks
}

func sourcesText(l sourceListing) string {
	w := term.NewTable("SOURCE", "KIND", "SPACE", "MEDIA", "NOTE")
	var next string
	for _, s := range l.Sources {
		media, note := "SSD", s.Model
		if s.Removable {
			media = "removable"
		} else if s.Rotational {
			media = "HDD"
		}
		if s.Unusable != "" {
			note = "unusable: " + s.Unusable
		} else if s.Doubt != "" {
			note = "not recommended: " + s.Doubt
		}
		if s.Name == l.Better {
			next = s.Next
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\n", s.Name, s.Kind, text.Bytes(s.FreeBytes), media, cmp.Or(note, "-"))
	}
	switch {
	case l.Mounted != "":
		w.Printf("\n%s is on %s already. For a further disk: trinas prepare --pool NAME\n", l.Dir, l.Mounted)
	case l.Command != "":
		w.Printf("\nRecommended: %s\n", l.Command)
	case l.Better != "":
		w.Printf("\n%s needs your decision: %s\n", l.Better, next)
		if l.Alternative != "" {
			w.Printf("To leave it as it is: %s\n", l.Alternative)
		}
	case l.RootFileSystem != "":
		w.Printf("\nNone of these is recommended. Add a disk, or skip this step to share the root file system (%s).\n"+
			"For that, run trinas init or trinas join with --data-dir %s, and give each volume a quota.\n", l.RootFileSystem, l.Dir)
	default:
		w.Printf("\nNone of these is recommended. Add a disk, or name one to see what it needs: trinas prepare SOURCE --dry-run\n")
	}
	return w.String()
}

// prepared is the result of trinas prepare with a source.
type prepared struct {
	prepare.Plan
	Pool    string `json:"pool,omitempty"`
	DryRun  bool   `json:"dry_run"`
	Changed bool   `json:"changed"`
	Next    string `json:"next,omitempty"` // the command that puts the directory to use
	// KernelSettings describes what the host gets when it joins a cluster.
	KernelSettings []string `json:"kernel_settings,omitempty"`
}

func (c *Commands) prepare(cmd *cobra.Command, h setup.Host, f prepareFlags, r prepare.Request) error {
	plan, err := f.disks(h, r).Plan(cmd.Context(), r)
	if err != nil {
		return err
	}
	result := prepared{Plan: plan, Pool: f.pool, DryRun: f.dryRun}
	if !h.IsMember() { // on Proxmox, it may join as soon as it is prepared
		result.KernelSettings = reclaim.Texts(reclaim.Settings(h.Machine.Root))
	}
	if f.dryRun {
		return c.Print(term.Show(result, preparePlanText))
	}
	if result.Changed = len(plan.Steps) > 0; result.Changed {
		if shown := term.Show(result, preparePlanText); !c.JSON {
			err = c.Print(shown)
		} else if !f.yes {
			_, err = fmt.Fprint(c.ErrOut, shown.Text())
		}
		if err := cmp.Or(err, c.Confirm(cmd, f.yes, "These steps change "+plan.Source.Name)); err != nil {
			return err
		}
	}
	err = h.WhilePreparing(func() error {
		if err := plan.Run(cmd.Context()); err != nil {
			return err
		}
		return c.putToUse(cmd.Context(), h, r, &result)
	})
	if err != nil {
		return err
	}
	return c.Print(term.Show(result, preparedText))
}

// putToUse makes a mounted directory a new node's data directory or a new pool. A step that gives up another disk is
// left to the admin.
func (c *Commands) putToUse(ctx context.Context, h setup.Host, r prepare.Request, result *prepared) error {
	use := h.UseOf(r, result.Pool)
	result.Next, result.Changed = use.Next, result.Changed || use.AddPool || use.Choose
	switch {
	case use.AddPool:
		if _, err := c.OfferPoolDir(ctx, result.Pool, control.PoolDir{Path: r.Dir}, c.Client().AddPool); err != nil {
			return fmt.Errorf("%s is mounted, but is not a pool yet: %w", r.Dir, err)
		}
	case use.Choose:
		if err := agentuser.Do(h.ConfigFile, h.Config, r.Dir, func() error { return h.Choose(r.Dir) }); err != nil {
			return err
		}
		return c.awaitDataDir(ctx, r.Dir)
	}
	return nil
}

// awaitDataDir returns once a running agent has changed to dir, so that trinas init can follow at once.
func (c *Commands) awaitDataDir(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	st, err := c.Client().Status(ctx)
	if err != nil {
		return nil // it reads the choice when it starts
	}
	for filepath.Clean(st.Agent.DataDir) != dir || st.Status == nil && st.Agent.State != control.Waiting {
		if timing.Sleep(ctx, base.PollInterval) != nil {
			return fmt.Errorf("%s is mounted, but the agent does not use it yet: see trinas status", dir)
		}
		st, _ = c.Client().Status(ctx) // it does not answer while it changes
	}
	return nil
}

func preparePlanText(p prepared) string {
	var b strings.Builder
	source := p.Source.Name
	if p.Source.Model != "" {
		source += " (" + p.Source.Model + ")"
	}
	fmt.Fprintf(&b, "Plan for %s, with %s of %s:\n", p.Dir, text.Bytes(p.SizeBytes), source)
	for i, step := range p.Steps {
		fmt.Fprintf(&b, "  %d. %s\n", i+1, step.Text)
	}
	if len(p.Steps) == 0 {
		b.WriteString("  It is mounted already.\n")
	}
	if p.Exists {
		b.WriteString("The file system exists, and keeps its data. After a reinstallation, trinas node resume comes next.\n")
	}
	if p.Erases {
		fmt.Fprintf(&b, "This erases everything on %s.\n", p.Source.Name)
	}
	if s := p.HostSpace; s != nil {
		b.WriteString("Free space, now and when this storage is full:\n")
		fmt.Fprintf(&b, "  for the root file system: %s, then %s\n", text.Bytes(s.Root.BeforeBytes), text.Bytes(s.Root.AfterBytes))
		fmt.Fprintf(&b, "  for local guests in %s: %s, then %s", p.Source.Name, text.Bytes(s.Source.BeforeBytes), text.Bytes(s.Source.AfterBytes))
		if s.UsedBytes > 0 {
			fmt.Fprintf(&b, " (%s are in use)", text.Bytes(s.UsedBytes))
		}
		b.WriteString("\n")
	}
	for _, warning := range p.Warnings {
		fmt.Fprintf(&b, "Warning: %s.\n", warning)
	}
	return b.String() + base.KernelSettingsText(p.KernelSettings)
}

func preparedText(p prepared) string {
	words := fmt.Sprintf("%s is prepared, with %s of %s.\n", p.Dir, text.Bytes(p.SizeBytes), p.Source.Name)
	switch {
	case p.Next == setup.NextInit:
		return words + "Next, on one node only: trinas init. On Proxmox, the others then join automatically.\n"
	case p.Next != "":
		return words + "Next: " + p.Next + "\n"
	case p.Pool != "":
		return words + fmt.Sprintf("This node has pool %s. Once the other nodes have it too: trinas volume create NAME --pool %[1]s\n", p.Pool)
	}
	return words
}
