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

func (s *Server) fileAgent() (FileAgent, error) {
	if agent, ok := s.agent.(FileAgent); ok {
		return agent, nil
	}
	return nil, &Error{Text: "this agent serves no requests about files", Hint: "use a mount of the volume"}
}

// filesOf returns the agent's Files, once the request's volume can be used through this node.
func (s *Server) filesOf(ctx context.Context, volume string) (Files, replica.Service, error) {
	agent, err := s.fileAgent()
	if err != nil {
		return nil, replica.Service{}, err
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

func (s *Server) fileRoutes(mux *http.ServeMux) {
	s.partialRoutes(mux)
	serve(mux, getStorages, s.fileAgent, func(a FileAgent, _ request, _ none) ([]pve.Layout, error) {
		return a.Layouts()
	})
	serve(mux, getFiles, s.fileAgent, func(_ FileAgent, r request, _ none) ([]image.Entry, error) {
		f, v, err := s.filesOf(r.ctx, r.name)
		if err != nil {
			return nil, err
		}
		return f.List(r.ctx, v, ListRequest{Path: text.Name(r.path()), Recursive: r.query.Get("recursive") == "1", All: r.query.Get("all") == "1"})
	})
	serve(mux, postResize, s.fileAgent, func(_ FileAgent, r request, in ResizeRequest) (Resized, error) {
		f, v, err := s.filesOf(r.ctx, r.name)
		if err != nil {
			return Resized{}, err
		}
		return f.Resize(r.ctx, v, in)
	})
	serve(mux, postRemove, s.fileAgent, func(_ FileAgent, r request, in RemoveRequest) (RemovedFile, error) {
		f, v, err := s.filesOf(r.ctx, r.name)
		if err != nil {
			return RemovedFile{}, err
		}
		return f.Remove(r.ctx, v, in)
	})
}

// Storages describes Proxmox's storages, as the agent's node knows them.
func (c *Client) Storages(ctx context.Context) ([]pve.Layout, error) {
	return getStorages.ask(ctx, c, nil)
}

// ListFiles returns the entries of a directory, or the one entry of another file.
func (c *Client) ListFiles(ctx context.Context, volume string, req ListRequest) ([]image.Entry, error) {
	query := url.Values{"path": {inQuery(string(req.Path))}}
	return getFiles.ask(ctx, c, withFlag(withFlag(query, "recursive", req.Recursive), "all", req.All), volume)
}

// ResizeImage changes the size of a raw image that is not in use.
func (c *Client) ResizeImage(ctx context.Context, volume string, req ResizeRequest) (Resized, error) {
	return postResize.call(ctx, c, req, volume)
}

// RemoveFile removes a file that is not in use.
func (c *Client) RemoveFile(ctx context.Context, volume string, req RemoveRequest) (RemovedFile, error) {
	return postRemove.call(ctx, c, req, volume)
}
