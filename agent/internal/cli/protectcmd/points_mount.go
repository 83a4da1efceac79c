package protectcmd

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/points"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

// mountIncomplete is the exit status of trinas points mount when files of the guest may be missing.
const mountIncomplete = base.ExitStatus(2)

func runDirFlag(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "run-dir", points.RunDir, "`directory` for locks and temporary files")
	_ = cmd.Flags().MarkHidden("run-dir") // the flag was defined in the line above
}

func (c *Commands) pointsMount(volume *string) *cobra.Command {
	var req control.RestoreRequest
	var m points.Mounter
	var at string
	var keyFiles []string
	cmd := &cobra.Command{
		Use:   "mount [MIRROR/]GUEST DIR",
		Short: "Show the files of a guest's restore point in a directory",
		Long: `Mounts the file systems of the guest's disks below the empty directory DIR, read-only, until
"trinas points umount DIR". The guest may keep running. Without --at it uses the guest's newest
restore point, or its trash if that is newer. --at is as for "trinas restore".

Each file system gets a directory, named after its disk and partition or its logical volume. A small
virtual machine of libguestfs reads them, so the host's kernel never does. That needs the package
guestfish. Symbolic links are shown as they are: an absolute one leads to a file of the host.

Every disk, partition and volume is either shown or listed with the reason. For a LUKS device, the
command tries each --key-file, and then asks for the passphrase if it runs at a terminal. The exit
status is 0 if everything is shown, 2 if the mount lacks something, and 1 if nothing is mounted.

The point does not expire while it is mounted. The mount ends when this node's agent stops.`,
		Example: `  trinas points mount 100 /mnt/restore --at "2026-12-24 09:00"
  trinas points mount office/100 /mnt/restore --key-file /root/shop.key`,
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: c.CompleteFirst(base.GuestNames),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			req.Mirror, req.Guest = base.SplitGuest(args[0])
			if req.At, req.From, err = base.ParseAt(at, time.Now()); err != nil {
				return err
			}
			req.Volume, m.Client = *volume, c.Client()
			point, err := m.Client.FindPoint(cmd.Context(), req)
			if err = cmp.Or(err, points.CheckPrograms()); err != nil {
				return err
			}
			if m.Self, err = os.Executable(); err != nil {
				return err
			}
			if os.Getenv(backgroundVariable) == "" {
				return c.mountInBackground(cmd, m.Self, keyFiles)
			}
			waiting := waitingCommand()
			if m.Keys, err = waiting.keys(); err != nil {
				return err
			}
			return m.Mount(cmd.Context(), point, args[1], func(mounted points.Mounted) error {
				if err := c.Print(term.Show(mounted, mountedPointText)); err != nil {
					return err
				}
				return waiting.release(mounted.Complete)
			})
		},
	}
	cmd.Flags().StringVar(&at, "at", "", "the `time`, age or ID to mount")
	cmd.Flags().BoolVar(&req.Trash, "trash", false, "mount the trash even if there is a newer point")
	cmd.Flags().StringArrayVar(&keyFiles, "key-file", nil, "a `file` with a LUKS key or passphrase, or - for standard input; may be repeated")
	cmd.MarkFlagsMutuallyExclusive("at", "trash")
	runDirFlag(cmd, &m.RunDir)
	return cmd
}

func mountedPointText(m points.Mounted) string {
	shown, missing, others := term.NewTable("DIRECTORY", "TYPE", ""), term.NewTable("NOT SHOWN", "TYPE", "REASON"), term.NewTable("WITHOUT FILES", "TYPE", "")
	tables := []*term.Table{shown}
	for _, fs := range m.FileSystems {
		if fs.Shown() {
			shown.Printf("%s\t%s\t%s\n", filepath.Join(m.Dir, fs.Name), fs.Type, text.Line(strings.Trim(fs.Warning+"; "+fs.Note, "; ")))
			continue
		}
		missing.Printf("%s\t%s\t%s\n", fs.Name, cmp.Or(fs.Type, "-"), text.Line(fs.Error))
		tables = []*term.Table{shown, missing}
	}
	for _, d := range m.Others {
		others.Printf("%s\t%s\t%s\n", d.Name, cmp.Or(d.Type, "-"), text.Line(d.Note))
	}
	if len(m.Others) > 0 {
		tables = append(tables, others)
	}
	var out strings.Builder
	how := "mounted"
	if !m.Complete {
		how = "partly mounted"
	}
	fmt.Fprintf(&out, "Guest %s is %s read-only, in its state of %s (%s).\n", path.Join(m.Mirror, m.Guest), how, base.TimeText(m.Time), m.ID)
	for _, table := range tables {
		out.WriteString(trimLines(table.String()) + "\n")
	}
	if !m.Complete {
		out.WriteString("Files may be missing. To get whole disks: trinas image export --at\n")
	}
	fmt.Fprintf(&out, "When you are done: trinas points umount %s\n", m.Dir)
	return out.String()
}

func (c *Commands) pointsUnmount() *cobra.Command {
	var m points.Mounter
	cmd := &cobra.Command{
		Use:     "umount DIR",
		Short:   "End the mount of a restore point",
		Example: `  trinas points umount /mnt/restore`,
		Args:    cobra.ExactArgs(1),
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := m.Unmount(cmd.Context(), args[0]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]string{"unmounted": args[0]}, "Unmounted %s.\n", args[0]))
		},
	}
	runDirFlag(cmd, &m.RunDir)
	return cmd
}
