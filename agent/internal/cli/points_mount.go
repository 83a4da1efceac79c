package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/agent/internal/points"
	"trinas/agent/internal/term"
)

// readyVariable tells trinas points mount that it is the background process of another one. It then
// reports on file descriptor 3 that the point is mounted.
const readyVariable = "TRINAS_MOUNT_IN_BACKGROUND"

func runDirFlag(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "run-dir", points.RunDir, "`directory` for locks and temporary files")
	_ = cmd.Flags().MarkHidden("run-dir") // the flag was defined in the line above
}

func (c *cli) pointsMount(volume *string) *cobra.Command {
	var req control.RestoreRequest
	var m points.Mounter
	var at string
	cmd := &cobra.Command{
		Use:   "mount [MIRROR/]GUEST DIR",
		Short: "Show the files of a guest's restore point in a directory",
		Long: `Mounts the file systems of the guest's disks below the empty directory DIR, read-only, until
"trinas points umount DIR". The guest may keep running. Without --at it uses the guest's newest
restore point, or its trash if that is newer. --at is as for "trinas restore".

Each file system gets a directory, named after its disk and partition or its logical volume. A small
virtual machine of libguestfs reads them, so the host's kernel never does. That needs the package
guestfish. Symbolic links are shown as they are: an absolute one leads to a file of the host.

The point does not expire while it is mounted. The mount ends when this node's agent stops.`,
		Example: `  trinas points mount 100 /mnt/restore --at "2026-12-24 09:00"
  trinas points mount office/100 /mnt/restore`,
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: c.completeFirst(guestNames),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			req.Mirror, req.Guest = splitGuest(args[0])
			if req.At, req.From, err = parseAt(at, time.Now()); err != nil {
				return err
			}
			req.Volume, m.Client = *volume, c.client()
			point, err := m.Client.FindPoint(cmd.Context(), req)
			if err = cmp.Or(err, points.CheckPrograms()); err != nil {
				return err
			}
			if m.Self, err = os.Executable(); err != nil {
				return err
			}
			if os.Getenv(readyVariable) == "" {
				return runInBackground(cmd.Context(), m.Self)
			}
			syscall.CloseOnExec(3)
			return m.Mount(cmd.Context(), point, args[1], func(mounted points.Mounted) error {
				return cmp.Or(c.print(term.Show(mounted, mountedPointText)), leaveTerminal(os.NewFile(3, "the waiting command")))
			})
		},
	}
	cmd.Flags().StringVar(&at, "at", "", "the `time`, age or ID to mount")
	cmd.Flags().BoolVar(&req.Trash, "trash", false, "mount the trash even if there is a newer point")
	cmd.MarkFlagsMutuallyExclusive("at", "trash")
	runDirFlag(cmd, &m.RunDir)
	return cmd
}

// runInBackground repeats this command in a session of its own, and returns when that is ready or has failed.
func runInBackground(ctx context.Context, self string) error {
	ready, theirs, err := os.Pipe()
	if err != nil {
		return err
	}
	defer ready.Close()
	child := exec.Command(self, os.Args[1:]...)
	child.Env, child.ExtraFiles = append(os.Environ(), readyVariable+"=1"), []*os.File{theirs}
	child.Stdout, child.Stderr, child.SysProcAttr = os.Stdout, os.Stderr, &syscall.SysProcAttr{Setsid: true}
	err = child.Start()
	if theirs.Close(); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = child.Process.Signal(syscall.SIGTERM) })()
	if n, _ := ready.Read(make([]byte, 1)); n == 1 {
		return nil
	}
	if err := child.Wait(); child.ProcessState.ExitCode() != 1 {
		return fmt.Errorf("the mount's process has ended (%v): repeat the command", err)
	}
	return exitStatus(1) // it has printed its error
}

// leaveTerminal lets the waiting command end, and closes its output. It fails if that command was killed.
func leaveTerminal(waiting *os.File) error {
	defer waiting.Close()
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	if err := errors.Join(unix.Dup3(int(null.Fd()), 1, 0), unix.Dup3(int(null.Fd()), 2, 0), os.Chdir("/")); err != nil {
		return err
	}
	_, err = waiting.WriteString("\n")
	return err
}

func mountedPointText(m points.Mounted) string {
	w := term.NewTable("DIRECTORY", "TYPE", "")
	for _, fs := range m.FileSystems {
		if fs.Error != "" {
			fs.Error = "not shown: " + fs.Error
		}
		w.Printf("%s\t%s\t%s\n", filepath.Join(m.Dir, fs.Name), fs.Type, fs.Error)
	}
	return fmt.Sprintf("Guest %s is mounted read-only, in its state of %s (%s).\n%sWhen you are done: trinas points umount %s\n",
		path.Join(m.Mirror, m.Guest), timeText(m.Time), m.ID, trimLines(w.String()), m.Dir)
}

func (c *cli) pointsUnmount() *cobra.Command {
	var m points.Mounter
	cmd := &cobra.Command{
		Use:     "umount DIR",
		Aliases: []string{"unmount"},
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
			return c.print(term.Say(map[string]string{"unmounted": args[0]}, "Unmounted %s.\n", args[0]))
		},
	}
	runDirFlag(cmd, &m.RunDir)
	return cmd
}
