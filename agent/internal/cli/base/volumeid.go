package base

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica/text"
)

// Proxmox names a file by a volume ID, STORAGE:NAME. Commands accept one in place of VOLUME PATH.

// pathArgs says which of a command's arguments are paths in its volume, which is argument 0.
type pathArgs struct{ first, last int }

const anyNumber = 1 << 30

var (
	OnePath        = pathArgs{1, 1}         // VOLUME PATH, and maybe others
	TwoPaths       = pathArgs{1, 2}         // VOLUME PATH NEW
	PathsAfterName = pathArgs{2, anyNumber} // VOLUME NAME PATH...
)

// VolumeID matches what can hardly be anything else, although a path or a snapshot's name may
// contain a colon too.
var VolumeID = regexp.MustCompile(`^[A-Za-z][\w.-]*:(?:[0-9]+|` + strings.Join(pve.ContentTypes(), "|") + `)/|^[A-Za-z][\w.-]*:(?:vm|base)-[0-9]+-`)

// WithPaths lets a command take volume IDs, and completes its paths. The command's Args and RunE
// see only the form VOLUME PATH.
func (c *Env) WithPaths(paths pathArgs, cmd *cobra.Command) *cobra.Command {
	validate, run := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		args, _ = paths.expand(args)
		return validate(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		args, err := paths.resolve(cmd.Context(), c.Client(), args)
		if err != nil {
			return err
		}
		return run(cmd, args)
	}
	cmd.ValidArgsFunction = c.completePaths(paths, cmd.ValidArgsFunction)
	return cmd
}

// expand inserts the VOLUME argument if a volume ID replaces it, and returns that ID's storage. The
// inserted argument is still the storage's ID. A volume's name has no colon.
func (p pathArgs) expand(args []string) (expanded []string, storage string) {
	switch {
	case p.first == 2 && len(args) > 1 && VolumeID.MatchString(args[1]) && !strings.Contains(args[0], "/"): // NAME ID...
		storage, _, _ = strings.Cut(args[1], ":")
		return slices.Concat([]string{storage}, args), storage
	case len(args) > 0 && strings.Index(args[0], ":") > 0: // ID [NAME] ...
		storage, _, _ = strings.Cut(args[0], ":")
		return slices.Insert(slices.Concat([]string{storage}, args[1:]), min(p.first, len(args)), args[0]), storage
	}
	return slices.Clone(args), ""
}

// resolve returns the arguments in the form VOLUME PATH, with the exact bytes of each path.
func (p pathArgs) resolve(ctx context.Context, client *control.Client, args []string) ([]string, error) {
	args, first := p.expand(args)
	for i := p.first; i < len(args) && i <= p.last; i++ {
		if rest, found := strings.CutPrefix(args[i], mountRoot); found {
			storage, file, _ := strings.Cut(rest, "/")
			return nil, fmt.Errorf("%s is a path on this host, and the command needs one in the volume: give %s, if storage %s is volume %s",
				args[i], cmp.Or(file, "/"), storage, args[0])
		}
		storage, name, found := strings.Cut(args[i], ":")
		if !VolumeID.MatchString(args[i]) && (!found || first == "" || storage != first) {
			args[i] = string(text.ParseName(args[i]))
			continue
		}
		layout, err := LayoutOf(ctx, client, storage)
		if err != nil {
			return nil, err
		}
		if i == p.first && first != "" {
			args[0] = layout.Volume
		}
		if layout.Volume != args[0] {
			return nil, fmt.Errorf("%s is in volume %s, not in %s: give images of one volume", args[i], layout.Volume, args[0])
		}
		args[i] = TypedPath(layout, string(text.ParseName(name)))
	}
	return args, nil
}

// mountRoot is where Proxmox mounts its storages.
const mountRoot = "/mnt/pve/"

// TypedPath is Layout.Path for what an admin types. That may also be the bare name of a disk's file.
func TypedPath(layout pve.Layout, volname string) string {
	file, _ := layout.Path(volname)
	if slices.Contains([]string{".raw", ".qcow2", ".vmdk", ".img"}, path.Ext(volname)) {
		dir, _ := path.Split(file)
		return dir + path.Base(volname)
	}
	return file
}

// LayoutOf finds a Proxmox storage. If there is none of that ID, the ID is taken as a volume's name.
func LayoutOf(ctx context.Context, client *control.Client, storage string) (pve.Layout, error) {
	layouts, err := client.Storages(ctx)
	at := slices.IndexFunc(layouts, func(l pve.Layout) bool { return l.Storage == storage })
	switch {
	case err != nil:
		return pve.Layout{}, err
	case at < 0:
		return pve.Layout{Storage: storage, Volume: storage}, nil
	case layouts[at].Volume == "":
		return pve.Layout{}, fmt.Errorf("storage %s has the type %s, not trinas: see pvesm status, or give VOLUME PATH", storage, layouts[at].Type)
	}
	return layouts[at], nil
}
