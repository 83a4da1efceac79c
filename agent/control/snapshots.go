package control

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// snapshotRequest takes a snapshot of images, or has them become what they were at it.
type snapshotRequest struct {
	Name  string      `json:"name"`
	Paths []text.Name `json:"paths"` // from the volume's root
	// Idle, of a rollback: no guest of this node writes to them, although they may be active here.
	Idle bool `json:"idle,omitempty"`
}

// cloneRequest makes a new image, at To, of what the one at Path holds, or did at a snapshot ("": now).
type cloneRequest struct {
	Path     text.Name `json:"path"`
	Snapshot string    `json:"snapshot,omitempty"`
	To       text.Name `json:"to"`
}

type openRequest struct {
	Path text.Name `json:"path"`
}

// Opened is a file that holds what an image did at a snapshot. It lasts as long as the snapshot.
type Opened struct {
	Path text.Name `json:"path"` // from the volume's root
}

func (s *Server) snapshots(w http.ResponseWriter, r *http.Request) {
	s.withCluster(w, func(c Cluster) (any, error) {
		query := r.URL.Query()
		list, err := c.Snapshots(r.Context(), r.PathValue("name"), string(text.ParseName(query.Get("path"))), query.Get("held") != "")
		// Restore points and the trash have their own requests, and must not show up in Proxmox.
		return slices.DeleteFunc(list, func(s replica.Snapshot) bool { return volume.IsAutomatic(s.Name) }), err
	})
}

// changes returns a part of the difference between two snapshots: ?path=&from=&to=&offset=.
func (s *Server) changes(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	offset, err := strconv.ParseUint(cmp.Or(query.Get("offset"), "0"), 10, 64)
	if err != nil {
		refuse(w, http.StatusBadRequest, &Error{Text: fmt.Sprintf("offset=%.40q is not a number", query.Get("offset")), Hint: "give it in bytes"})
		return
	}
	s.withCluster(w, func(c Cluster) (any, error) {
		return c.Changes(r.Context(), r.PathValue("name"), string(text.ParseName(query.Get("path"))), query.Get("from"), query.Get("to"), offset)
	})
}

func (s *Server) takeSnapshot(w http.ResponseWriter, r *http.Request) {
	s.changeSnapshot(w, r, func(ctx context.Context, c Cluster, volume string, req snapshotRequest) error {
		return c.TakeSnapshot(ctx, volume, req.Name, plain(req.Paths))
	})
}

func (s *Server) rollback(w http.ResponseWriter, r *http.Request) {
	s.changeSnapshot(w, r, func(ctx context.Context, c Cluster, volume string, req snapshotRequest) error {
		return c.Rollback(ctx, volume, req.Name, plain(req.Paths), req.Idle)
	})
}

func (s *Server) changeSnapshot(w http.ResponseWriter, r *http.Request, change func(context.Context, Cluster, string, snapshotRequest) error) {
	var req snapshotRequest
	if read(w, r, &req) {
		s.withCluster(w, func(c Cluster) (any, error) { return struct{}{}, change(r.Context(), c, r.PathValue("name"), req) })
	}
}

func (s *Server) deleteSnapshot(w http.ResponseWriter, r *http.Request) {
	s.withCluster(w, func(c Cluster) (any, error) {
		var paths []string
		for _, path := range r.URL.Query()["path"] {
			paths = append(paths, string(text.ParseName(path)))
		}
		return struct{}{}, c.DeleteSnapshot(r.Context(), r.PathValue("name"), r.PathValue("snapshot"), paths)
	})
}

// deleteSnapshots deletes those of the image at ?path=. The storage plugin is about to remove it.
func (s *Server) deleteSnapshots(w http.ResponseWriter, r *http.Request) {
	s.withCluster(w, func(c Cluster) (any, error) {
		name, path := r.PathValue("name"), string(text.ParseName(r.URL.Query().Get("path")))
		if p, err := s.protector(); err == nil {
			p.BeforeRemoval(r.Context(), name, path)
		}
		return struct{}{}, c.DeleteSnapshots(r.Context(), name, path)
	})
}

// openSnapshot makes a snapshot of the image at Path readable as a file; asked again it answers the same.
func (s *Server) openSnapshot(w http.ResponseWriter, r *http.Request) {
	var req openRequest
	if read(w, r, &req) {
		s.withCluster(w, func(c Cluster) (any, error) {
			file, err := c.OpenSnapshot(r.Context(), r.PathValue("name"), r.PathValue("snapshot"), string(req.Path))
			return Opened{Path: text.Name(file)}, err
		})
	}
}

func (s *Server) clone(w http.ResponseWriter, r *http.Request) {
	var req cloneRequest
	if read(w, r, &req) {
		s.withCluster(w, func(c Cluster) (any, error) {
			return struct{}{}, c.CloneImage(r.Context(), r.PathValue("name"), string(req.Path), req.Snapshot, string(req.To))
		})
	}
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

// Snapshots lists the snapshots of a volume, or of the image at path, the oldest first. held: with what the deletion of each would give back.
func (c *Client) Snapshots(ctx context.Context, volume, path string, held bool) ([]replica.Snapshot, error) {
	query := url.Values{}
	if path != "" {
		query.Set("path", inQuery(path))
	}
	if held {
		query.Set("held", "1")
	}
	var out []replica.Snapshot
	return out, c.do(ctx, http.MethodGet, "/v1/volumes/"+url.PathEscape(volume)+"/snapshots?"+query.Encode(), nil, &out)
}

// Changes returns the difference between two snapshots of the image at path, from offset on. A large
// one comes in parts.
func (c *Client) Changes(ctx context.Context, name, path, from, to string, offset uint64) (out volume.Changes, err error) {
	query := url.Values{"path": {inQuery(path)}, "from": {from}, "to": {to}, "offset": {strconv.FormatUint(offset, 10)}}
	return out, c.do(ctx, http.MethodGet, volumePath(name, "changes?"+query.Encode()), nil, &out)
}

// TakeSnapshot keeps what the images at these paths hold now, all as of the same moment, under a name.
func (c *Client) TakeSnapshot(ctx context.Context, volume, name string, paths []string) error {
	return c.do(ctx, http.MethodPost, "/v1/volumes/"+url.PathEscape(volume)+"/snapshots", snapshotRequest{Name: name, Paths: named(paths)}, nil)
}

// Rollback has images become what they were at a snapshot.
func (c *Client) Rollback(ctx context.Context, volume, name string, paths []string) error {
	return c.do(ctx, http.MethodPost, "/v1/volumes/"+url.PathEscape(volume)+"/rollback", snapshotRequest{Name: name, Paths: named(paths)}, nil)
}

// DeleteSnapshot deletes a snapshot of these images.
func (c *Client) DeleteSnapshot(ctx context.Context, volume, name string, paths []string) error {
	query := url.Values{}
	for _, p := range paths {
		query.Add("path", inQuery(p))
	}
	return c.do(ctx, http.MethodDelete, "/v1/volumes/"+url.PathEscape(volume)+"/snapshots/"+url.PathEscape(name)+"?"+query.Encode(), nil, nil)
}

// CloneImage makes a new image of what another one holds, or did at a snapshot ("": now).
func (c *Client) CloneImage(ctx context.Context, volume, path, snapshot, to string) error {
	return c.do(ctx, http.MethodPost, "/v1/volumes/"+url.PathEscape(volume)+"/clone",
		cloneRequest{Path: text.Name(path), Snapshot: snapshot, To: text.Name(to)}, nil)
}
