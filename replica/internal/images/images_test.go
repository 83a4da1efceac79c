package images

import (
	"context"
	"slices"
	"testing"

	"trinas/replica/cluster"
	"trinas/replica/internal/parttest"
	"trinas/replica/volume"
)

// A name and a path select the current image's snapshot. Those of removed images need their number,
// except for the newest.
func TestSnapshotAddress(t *testing.T) {
	all := []Snapshot{
		{Name: "s", Path: "a", File: 1, Removed: true}, {Name: "s", Path: "a", File: 2, Removed: true},
		{Name: "s", Path: "b", File: 3, Removed: true}, {Name: "s", Path: "b", File: 4},
		{Name: "t", Path: "b", File: 3, Removed: true},
	}
	for i, want := range []string{"a#1", "a", "b#3", "b", "b"} {
		if got := all[i].Address(all); got != want || findSnapshot(all, all[i].Name, got) != &all[i] {
			t.Errorf("%+v has the address %q, want %q, which selects %+v", all[i], got, want, findSnapshot(all, all[i].Name, want))
		}
	}
}

// Directories are created with their parents, also if another node creates one at the same time.
func TestMakeDirectories(t *testing.T) {
	parttest.Run(t, parttest.Members(1, cluster.Volume{ID: 7, Name: "vms"}), func(t *testing.T, n *parttest.Node) {
		paths := []string{volume.RootID: "", volume.RootID + 1: "/file"} // by file ID
		im := New(Config{Env: n.Env, Cluster: n.Cluster, Do: func(_ context.Context, _ volume.ID, op *volume.Op, res *volume.Result) error {
			path := paths[op.File] + "/" + op.Name
			if op.Kind == volume.MkDir {
				paths, res.Err = append(paths, path), volume.EEXIST // the other node was faster
			} else if id := slices.Index(paths, path); id < 0 {
				res.Err = volume.ENOENT
			} else if res.Obj.After = (volume.Attr{File: volume.FileID(id), Type: volume.Directory}); path == "/file" {
				res.Obj.After.Type = volume.Regular
			}
			return nil
		}})
		for path, refusal := range map[string]string{"/images//100/": "", "images": "", "file/x": "is not a directory", "../x": "without . and .."} {
			parttest.WantError(t, im.MakeDirectories(t.Context(), "vms", []string{path}), refusal)
		}
		if got := paths[volume.RootID+2:]; !slices.Equal(got, []string{"/images", "/images/100"}) {
			t.Errorf("created %q", got)
		}
	})
}
