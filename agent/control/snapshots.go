package control

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// snapshotRequest takes a snapshot of images, or rolls them back to one.
type snapshotRequest struct {
	Name  string      `json:"name"`
	Paths []text.Name `json:"paths"` // from the volume's root
	// Idle, of a rollback: no guest of this node writes to them, although they may be active here.
	Idle bool `json:"idle,omitempty"`
}

// cloneRequest creates the image To with the content of Path: at Snapshot, or now if that is "".
type cloneRequest struct {
	Path     text.Name `json:"path"`
	Snapshot string    `json:"snapshot,omitempty"`
	To       text.Name `json:"to"`
}

type openRequest struct {
	Path text.Name `json:"path"`
}

// Opened is a file with the content that an image had at a snapshot. It lasts as long as the snapshot.
type Opened struct {
	Path text.Name `json:"path"` // from the volume's root
}

func (s *Server) snapshotRoutes(mux *http.ServeMux) {
	serve(mux, getSnapshots, s.agent.Cluster, func(c Cluster, r request, _ none) ([]replica.Snapshot, error) {
		list, err := c.Snapshots(r.ctx, r.name, r.path(), r.query.Get("held") != "")
		// Restore points and the trash have their own requests, and must not show up in Proxmox.
		return slices.DeleteFunc(list, func(s replica.Snapshot) bool { return volume.IsAutomatic(s.Name) }), err
	})
	serve(mux, postSnapshot, s.agent.Cluster, func(c Cluster, r request, in snapshotRequest) (none, error) {
		return none{}, c.TakeSnapshot(r.ctx, r.name, in.Name, plain(in.Paths))
	})
	serve(mux, postRollback, s.agent.Cluster, func(c Cluster, r request, in snapshotRequest) (none, error) {
		return none{}, c.Rollback(r.ctx, r.name, in.Name, plain(in.Paths), in.Idle)
	})
	serve(mux, deleteSnapshots, s.agent.Cluster, func(c Cluster, r request, _ none) (none, error) {
		if p, err := s.protector(); err == nil { // the storage plugin is about to remove the image
			p.BeforeRemoval(r.ctx, r.name, r.path())
		}
		return none{}, c.DeleteSnapshots(r.ctx, r.name, r.path())
	})
	serve(mux, deleteSnapshot, s.agent.Cluster, func(c Cluster, r request, _ none) (none, error) {
		var paths []string
		for _, path := range r.query["path"] {
			paths = append(paths, string(text.ParseName(path)))
		}
		return none{}, c.DeleteSnapshot(r.ctx, r.name, r.PathValue("snapshot"), paths)
	})
	serve(mux, postOpenSnapshot, s.agent.Cluster, func(c Cluster, r request, in openRequest) (Opened, error) {
		file, err := c.OpenSnapshot(r.ctx, r.name, r.PathValue("snapshot"), string(in.Path))
		return Opened{Path: text.Name(file)}, err
	})
	serve(mux, getChanges, s.agent.Cluster, func(c Cluster, r request, _ none) (volume.Changes, error) {
		offset, err := strconv.ParseUint(cmp.Or(r.query.Get("offset"), "0"), 10, 64)
		if err != nil {
			return volume.Changes{}, badRequest("give it in bytes", "offset=%.40q is not a number", r.query.Get("offset"))
		}
		return c.Changes(r.ctx, r.name, r.path(), r.query.Get("from"), r.query.Get("to"), offset)
	})
	serve(mux, postClone, s.agent.Cluster, func(c Cluster, r request, in cloneRequest) (none, error) {
		return none{}, c.CloneImage(r.ctx, r.name, string(in.Path), in.Snapshot, string(in.To))
	})
}

func plain(names []text.Name) (paths []string) {
	for _, n := range names {
		paths = append(paths, string(n))
	}
	return paths
}

func named(paths []string) (names []text.Name) {
	for _, p := range paths {
		names = append(names, text.Name(p))
	}
	return names
}

// inQuery is a path as text.ParseName reads it.
func inQuery(path string) string {
	b, err := text.Name(path).MarshalText()
	if err != nil {
		return path
	}
	return string(b)
}

// Snapshots lists the snapshots of a volume, or of the image at path, the oldest first. held adds
// the space that deleting each would reclaim.
func (c *Client) Snapshots(ctx context.Context, volume, path string, held bool) ([]replica.Snapshot, error) {
	return getSnapshots.ask(ctx, c, withFlag(url.Values{"path": {inQuery(path)}}, "held", held), volume)
}

// Changes returns the difference between two snapshots of the image at path, from offset on. A large
// one comes in parts.
func (c *Client) Changes(ctx context.Context, name, path, from, to string, offset uint64) (volume.Changes, error) {
	return getChanges.ask(ctx, c, url.Values{"path": {inQuery(path)}, "from": {from}, "to": {to}, "offset": {strconv.FormatUint(offset, 10)}}, name)
}

// TakeSnapshot takes a named snapshot of images, all at the same point in time.
func (c *Client) TakeSnapshot(ctx context.Context, volume, name string, paths []string) error {
	return errorOf(postSnapshot.call(ctx, c, snapshotRequest{Name: name, Paths: named(paths)}, volume))
}

// Rollback rolls images back to a snapshot.
func (c *Client) Rollback(ctx context.Context, volume, name string, paths []string) error {
	return errorOf(postRollback.call(ctx, c, snapshotRequest{Name: name, Paths: named(paths)}, volume))
}

// DeleteSnapshot deletes a snapshot of these images.
func (c *Client) DeleteSnapshot(ctx context.Context, volume, name string, paths []string) error {
	query := url.Values{}
	for _, p := range paths {
		query.Add("path", inQuery(p))
	}
	return errorOf(deleteSnapshot.ask(ctx, c, query, volume, name))
}

// CloneImage creates an image with the content of another one at a snapshot, or its current content
// if snapshot is "".
func (c *Client) CloneImage(ctx context.Context, volume, path, snapshot, to string) error {
	return errorOf(postClone.call(ctx, c, cloneRequest{Path: text.Name(path), Snapshot: snapshot, To: text.Name(to)}, volume))
}
