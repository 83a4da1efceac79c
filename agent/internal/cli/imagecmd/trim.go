package imagecmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/mounts"
	"trinas/agent/trim"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// trimmed is what trinas image trim has done.
type trimmed struct {
	Volume string    `json:"volume"`
	Path   text.Name `json:"path"`
	Bytes  uint64    `json:"trimmed_bytes"`
}

func (c *Commands) imageTrim() *cobra.Command {
	return &cobra.Command{
		Use:   "trim FOLDER",
		Short: "Reclaim the space of deleted files in a container's disk",
		Long: `Reclaims unused space in an ext4 image that is mounted at FOLDER through a loop device. A loop
device cannot discard over NFS. So this command writes zeros over the free space, and the volume
turns them into holes. On Proxmox, "pct fstrim" runs it.

The container may keep running. For a moment it has only an eighth of its free space, at most 1 GiB.
The rest returns as the zeros are written. Free ranges below 64 KiB stay in the image. If the
container is busy or nearly full, a second run may reclaim more.`,
		Example: `  trinas image trim /var/lib/lxc/101/rootfs`,
		Args:    cobra.ExactArgs(1),
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			done, err := c.trim(cmd.Context(), args[0])
			if err != nil {
				return fmt.Errorf("trim %s: %w", args[0], err)
			}
			return c.Print(term.Say(done, "%s: %s trimmed in image %s of volume %s.\n", args[0], text.Bytes(done.Bytes), done.Path, done.Volume))
		},
	}
}

func (c *Commands) trim(ctx context.Context, folder string) (done trimmed, err error) {
	disk, err := trim.Open(folder)
	if err != nil {
		return done, err
	}
	defer disk.Close()
	client := c.Client()
	status, err := client.Status(ctx)
	if err != nil {
		return done, err
	}
	all, err := mounts.Read("/")
	if err != nil {
		return done, err
	}
	name, path, ok := mounts.InVolume(all, strings.Split(status.Agent.NFS, ","), disk.Image)
	if !ok {
		return done, fmt.Errorf("its image, %s, is in no volume that is mounted from this node's agent: use fstrim", disk.Image)
	}
	line := base.NewProgress(c.ErrOut, c.JSON)
	defer line.End()
	bytes, err := disk.Trim(ctx, func(ctx context.Context) ([]volume.Run, error) { return client.Map(ctx, name, path) },
		func(done, all uint64) { line.Say(text.Bytes(done) + " of " + text.Bytes(all)) })
	return trimmed{Volume: name, Path: text.Name(path), Bytes: bytes}, err
}
