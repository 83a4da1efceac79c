package base

import (
	"context"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica/text"
)

// completionWait bounds how long a completion waits for the agent.
const completionWait = 2 * time.Second

// completePaths completes a volume, paths and volume IDs. If afterPaths is not nil, it completes the
// arguments that follow them.
func (c *Env) completePaths(paths pathArgs, afterPaths cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmd.Context(), completionWait)
		defer cancel()
		client := c.Client()
		expanded, _ := paths.expand(args)
		var found []string
		switch at := len(expanded); {
		case at > paths.last && afterPaths != nil:
			return afterPaths(cmd, args, prefix)
		case at > paths.last:
		case strings.Contains(prefix, ":") && !strings.Contains(prefix[:strings.Index(prefix, ":")], "/"):
			found = completeVolumeID(ctx, client, prefix)
		case at == 0:
			found, _ = c.CompleteVolume(cmd, nil, prefix)
			layouts, _ := client.Storages(ctx) // without them, only volumes are offered
			for _, l := range layouts {
				if l.Volume != "" && !slices.Contains(found, l.Storage) {
					found = append(found, l.Storage+":")
				}
			}
		case at >= paths.first:
			dir, _ := path.Split(prefix)
			if resolved, err := paths.resolve(ctx, client, args); err == nil {
				found = namesIn(ctx, client, resolved[0], dir, dir)
			}
		}
		found = slices.DeleteFunc(found, func(s string) bool { return !strings.HasPrefix(s, prefix) })
		if slices.ContainsFunc(found, func(s string) bool { return strings.HasSuffix(s, "/") || strings.HasSuffix(s, ":") }) {
			return found, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
		}
		return found, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeVolumeID offers the next component of a volume ID.
func completeVolumeID(ctx context.Context, client *control.Client, prefix string) (found []string) {
	storage, name, _ := strings.Cut(prefix, ":")
	layout, err := LayoutOf(ctx, client, storage)
	if err != nil {
		return nil
	}
	if typed, _ := path.Split(name); typed != "" {
		dir, _ := layout.Path(typed)
		return namesIn(ctx, client, layout.Volume, dir, storage+":"+typed)
	}
	if file, isDisk := layout.Path(name + "*"); isDisk { // a block name, at least up to its guest's number
		for _, each := range namesIn(ctx, client, layout.Volume, path.Dir(file), path.Dir(file)+"/") {
			found = append(found, layout.VolumeID(each, ""))
		}
		return found
	}
	for _, guest := range namesIn(ctx, client, layout.Volume, layout.Dir("images"), "") {
		if _, err := strconv.Atoi(strings.TrimSuffix(guest, "/")); err == nil {
			found = append(found, storage+":"+guest)
		}
	}
	for _, content := range pve.ContentTypes() {
		found = append(found, storage+":"+content+"/")
	}
	return found
}

// namesIn lists the names in a directory, each after typed. It omits those that a shell's
// completion cannot carry, such as a name with a newline.
func namesIn(ctx context.Context, client *control.Client, volume, dir, typed string) (names []string) {
	entries, _ := client.ListFiles(ctx, volume, control.ListRequest{Path: text.ParseName(dir)}) // an error offers nothing
	for _, e := range entries {
		encoded, _ := text.Name(path.Base(string(e.Path))).MarshalText() // it cannot fail
		name := string(encoded)
		if e.Type == "directory" {
			name += "/"
		}
		if text.Line(name) == name {
			names = append(names, typed+name)
		}
	}
	return names
}

// CompleteLocalFile leaves the completion to the shell.
func CompleteLocalFile(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveDefault
}
