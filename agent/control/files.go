package control

import (
	"context"
	"net/http"
	"net/url"

	"trinas/agent/image"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/text"
)

// Files lists, changes and copies the files of volumes without a mount.
type Files interface {
	// List returns the entries of a directory, or the one entry of another file.
	List(ctx context.Context, v replica.Service, req ListRequest) ([]image.Entry, error)
	// Resize changes the size of a raw image that is not in use.
	Resize(ctx context.Context, v replica.Service, req ResizeRequest) (Resized, error)
	// Remove removes a file that is not in use.
	Remove(ctx context.Context, v replica.Service, req RemoveRequest) (RemovedFile, error)
	// Import creates a file. It returns once a majority has synced all of it, under its name.
	Import(ctx context.Context, v replica.Service, req ImportRequest, from Source) (Copied, error)
	// Export reads a file as of one moment.
	Export(ctx context.Context, v replica.Service, req ExportRequest, to Sink) error
	// WithScratch calls use with the path of an empty image that is active on this node, and then
	// removes the image.
	WithScratch(ctx context.Context, v replica.Service, sizeBytes uint64, use func(path string) error) error
}

// FileAgent is an Agent that can serve the requests about files.
type FileAgent interface {
	// Files returns the same errors as Agent.Cluster.
	Files() (Files, error)
	// Layouts describes Proxmox's storages. There are none on other systems.
	Layouts() ([]pve.Layout, error)
}

// ListRequest selects the files to list.
type ListRequest struct {
	Path      text.Name // from the volume's root
	Recursive bool
	All       bool // including names that begin with a dot
}

// ResizeRequest changes the size of an image. The new size is rounded up to whole sectors.
type ResizeRequest struct {
	Path      text.Name `json:"path"`
	SizeBytes uint64    `json:"size_bytes"`
	Relative  bool      `json:"relative,omitempty"` // SizeBytes is added to the present size
	Shrink    bool      `json:"shrink,omitempty"`   // the image may become smaller
	Raw       bool      `json:"raw,omitempty"`      // it is raw, whatever its first bytes suggest
}

// Resized is the answer to a ResizeRequest.
type Resized struct {
	Volume       string    `json:"volume"`
	Path         text.Name `json:"path"`
	OldSizeBytes uint64    `json:"old_size_bytes"`
	SizeBytes    uint64    `json:"size_bytes"`
}

// RemoveRequest removes a file. If the file has snapshots, one of the two options must be set.
type RemoveRequest struct {
	Path            text.Name `json:"path"`
	KeepSnapshots   bool      `json:"keep_snapshots,omitempty"`
	DeleteSnapshots bool      `json:"delete_snapshots,omitempty"`
}

// RemovedFile is the answer to a RemoveRequest.
type RemovedFile struct {
	Volume           string    `json:"volume"`
	Path             text.Name `json:"path"`
	KeptSnapshots    int       `json:"kept_snapshots"`
	DeletedSnapshots int       `json:"deleted_snapshots"`
}

var errNoFiles = &Error{Text: "this agent serves no requests about files", Hint: "use a mount of the volume"}

// filesOf returns the agent's Files, once the request's volume can be used through this node.
func (s *Server) filesOf(ctx context.Context, volume string) (Files, replica.Service, error) {
	agent, ok := s.agent.(FileAgent)
	if !ok {
		return nil, replica.Service{}, errNoFiles
	}
	c, err := s.agent.Cluster()
	if err != nil {
		return nil, replica.Service{}, err
	}
	v, err := usable(ctx, c, volume)
	if err != nil {
		return nil, v, err
	}
	files, err := agent.Files()
	return files, v, err
}

func (s *Server) withFiles(w http.ResponseWriter, r *http.Request, do func(Files, replica.Service) (any, error)) {
	var out any
	files, v, err := s.filesOf(r.Context(), r.PathValue("name"))
	if err == nil {
		out, err = do(files, v)
	}
	finish(w, out, err)
}

func (s *Server) storages(w http.ResponseWriter, _ *http.Request) {
	agent, ok := s.agent.(FileAgent)
	if !ok {
		finish(w, nil, errNoFiles)
		return
	}
	layouts, err := agent.Layouts()
	finish(w, layouts, err)
}

func (s *Server) listFiles(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	req := ListRequest{Path: text.ParseName(query.Get("path")), Recursive: query.Get("recursive") == "1", All: query.Get("all") == "1"}
	s.withFiles(w, r, func(f Files, v replica.Service) (any, error) { return f.List(r.Context(), v, req) })
}

func (s *Server) resizeFile(w http.ResponseWriter, r *http.Request) {
	var req ResizeRequest
	if read(w, r, &req) {
		s.withFiles(w, r, func(f Files, v replica.Service) (any, error) { return f.Resize(r.Context(), v, req) })
	}
}

func (s *Server) removeFile(w http.ResponseWriter, r *http.Request) {
	var req RemoveRequest
	if read(w, r, &req) {
		s.withFiles(w, r, func(f Files, v replica.Service) (any, error) { return f.Remove(r.Context(), v, req) })
	}
}

// Storages describes Proxmox's storages, as the agent's node knows them.
func (c *Client) Storages(ctx context.Context) ([]pve.Layout, error) {
	var out []pve.Layout
	return out, c.do(ctx, http.MethodGet, "/v1/storages", nil, &out)
}

// ListFiles returns the entries of a directory, or the one entry of another file.
func (c *Client) ListFiles(ctx context.Context, volume string, req ListRequest) ([]image.Entry, error) {
	query := url.Values{"path": {inQuery(string(req.Path))}}
	if req.Recursive {
		query.Set("recursive", "1")
	}
	if req.All {
		query.Set("all", "1")
	}
	var out []image.Entry
	return out, c.do(ctx, http.MethodGet, "/v1/volumes/"+url.PathEscape(volume)+"/files?"+query.Encode(), nil, &out)
}

// ResizeImage changes the size of a raw image that is not in use.
func (c *Client) ResizeImage(ctx context.Context, volume string, req ResizeRequest) (Resized, error) {
	var out Resized
	return out, c.do(ctx, http.MethodPost, "/v1/volumes/"+url.PathEscape(volume)+"/resize", req, &out)
}

// RemoveFile removes a file that is not in use.
func (c *Client) RemoveFile(ctx context.Context, volume string, req RemoveRequest) (RemovedFile, error) {
	var out RemovedFile
	return out, c.do(ctx, http.MethodPost, "/v1/volumes/"+url.PathEscape(volume)+"/remove", req, &out)
}
