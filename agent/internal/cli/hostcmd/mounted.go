package hostcmd

import (
	"github.com/spf13/cobra"

	"trinas/agent/internal/term"
	"trinas/agent/mounts"
	"trinas/replica/text"
)

// MountedCommand is what systemd/unmount asks. It looks at nothing that is mounted, and asks no agent.
func (c *Commands) MountedCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "mounted",
		Short:  "List the directories where volumes of this node's agent are mounted, a line each",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := mounts.Read("/")
			if err != nil {
				return err
			}
			return c.Print(term.Show(ownMounts(all, configForUnit().NFS.Listen), mountedText))
		},
	}
}

// ownMounts returns the directories, the last mounted first. It leaves out those that cannot be printed as
// one plain line, because a script would read them as another directory.
func ownMounts(all []mounts.Mount, addresses []string) []string {
	dirs := []string{}
	for _, m := range all {
		if m.Own(addresses) && text.Line(m.Dir) == m.Dir {
			dirs = append([]string{m.Dir}, dirs...)
		}
	}
	return dirs
}

func mountedText(dirs []string) string {
	lines := ""
	for _, dir := range dirs {
		lines += dir + "\n"
	}
	return lines
}
