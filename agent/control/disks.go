package control

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"trinas/replica/text"
)

// ErrNoDisks: images cannot be reached over NBD through this agent now. A request for one has the status 501 then, and whoever
// asks takes the file.
var ErrNoDisks = errors.New("no disks over NBD")

// Disk is the answer to GET /v1/volumes/NAME/disk?path=PATH: where QEMU finds an image.
type Disk struct {
	Socket   string `json:"socket"`             // a Unix socket
	Export   string `json:"export"`             // the export's name there
	Inactive bool   `json:"inactive,omitempty"` // the image is not active on this node, so the export is not writable
}

// Reopened is the answer to POST /v1/volumes/NAME/disk/reopen.
type Reopened struct {
	Closed int `json:"closed"` // connections
}

// reopenRequest ends the connections to an image, so that QEMU makes new ones, and learns the image's size by them. What is under
// way is answered first.
type reopenRequest struct {
	Path text.Name `json:"path"` // from the volume's root
}

func (s *Server) disk(w http.ResponseWriter, r *http.Request) {
	s.withCluster(w, func(Cluster) (any, error) {
		return s.agent.Disk(r.Context(), r.PathValue("name"), string(text.ParseName(r.URL.Query().Get("path"))))
	})
}

func (s *Server) reopen(w http.ResponseWriter, r *http.Request) {
	var req reopenRequest
	if read(w, r, &req) {
		s.withCluster(w, func(Cluster) (any, error) {
			return s.agent.Reopen(r.Context(), r.PathValue("name"), string(req.Path))
		})
	}
}

// Disk asks how QEMU reaches the image at path, from the volume's root, without the kernel.
func (c *Client) Disk(ctx context.Context, volume, path string) (Disk, error) {
	var out Disk
	return out, c.do(ctx, http.MethodGet, "/v1/volumes/"+url.PathEscape(volume)+"/disk?path="+url.QueryEscape(inQuery(path)), nil, &out)
}

// Reopen has QEMU connect to an image anew.
func (c *Client) Reopen(ctx context.Context, volume, path string) (Reopened, error) {
	var out Reopened
	return out, c.do(ctx, http.MethodPost, "/v1/volumes/"+url.PathEscape(volume)+"/disk/reopen", reopenRequest{Path: text.Name(path)}, &out)
}

// imageUse answers GET /v1/volumes/NAME/users?path=PATH with an image.Use.
func (s *Server) imageUse(w http.ResponseWriter, r *http.Request) {
	s.withCluster(w, func(c Cluster) (any, error) {
		if _, err := usable(r.Context(), c, r.PathValue("name")); err != nil {
			return nil, err
		}
		return s.agent.ImageUse(r.Context(), r.PathValue("name"), string(text.ParseName(r.URL.Query().Get("path"))))
	})
}

// forgetUser answers DELETE /v1/volumes/NAME/users/PID?path=PATH.
func (s *Server) forgetUser(w http.ResponseWriter, r *http.Request) {
	pid, err := strconv.Atoi(r.PathValue("pid"))
	if err != nil {
		refuse(w, http.StatusBadRequest, &Error{Text: fmt.Sprintf("%.20q is not a process ID", r.PathValue("pid")), Hint: "give the pid of one of the image's users"})
		return
	}
	finish(w, struct{}{}, s.agent.ForgetUser(r.Context(), r.PathValue("name"), string(text.ParseName(r.URL.Query().Get("path"))), pid))
}
