package control

import (
	"context"
	"net/http"
	"time"

	"trinas/replica"
)

func (s *Server) protector() (Protector, error) {
	if agent, ok := s.agent.(ProtectingAgent); ok {
		return agent.Protector()
	}
	return nil, &Error{Text: "this agent has no trash and no restore points", Hint: "upgrade trinas on this node"}
}

// using returns a handler that passes one of the agent's services, and the request's body if it is a POST.
func using[Service, Body any](service func() (Service, error), do func(Service, *http.Request, Body) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var body Body
		if r.Method == http.MethodPost && !read(w, r, &body) {
			return
		}
		var out any
		p, err := service()
		if err == nil {
			out, err = do(p, r, body)
		}
		finish(w, out, err)
	}
}

func getProtection(p Protector, r *http.Request, _ struct{}) (any, error) {
	query := r.URL.Query()
	return p.Protection(r.Context(), query.Get("volume"), query.Get("guest"), query.Get("points") == "1")
}

func protect(p Protector, r *http.Request, req ProtectRequest) (any, error) {
	return struct{}{}, p.Protect(r.Context(), r.PathValue("name"), req)
}

func deletePoints(p Protector, r *http.Request, _ struct{}) (any, error) {
	query := r.URL.Query()
	return p.DeletePoints(r.Context(), query.Get("volume"), query.Get("guest"), query.Get("point"))
}

func getTrash(p Protector, r *http.Request, _ struct{}) (any, error) {
	return p.Trash(r.Context(), r.URL.Query().Get("volume"))
}

func emptyTrash(p Protector, r *http.Request, _ struct{}) (any, error) {
	return p.EmptyTrash(r.Context(), r.PathValue("name"), r.URL.Query().Get("guest"))
}

func restoreDisk(p Protector, r *http.Request, req RestoreDiskRequest) (any, error) {
	return p.RestoreDisk(r.Context(), r.PathValue("name"), req)
}

func (s *Server) restore(p Protector, r *http.Request, req RestoreRequest) (any, error) {
	if req.Mirror == "" {
		return p.Restore(r.Context(), req)
	}
	m, err := s.mirrorer()
	if err != nil {
		return nil, err
	}
	return m.RestoreCopy(r.Context(), req)
}

func (s *Server) setTrash(w http.ResponseWriter, r *http.Request) {
	var req trashRequest
	if read(w, r, &req) {
		keep := time.Duration(min(max(req.KeepSec, -1), 1<<32)) * time.Second
		s.withCluster(w, func(c Cluster) (any, error) { return struct{}{}, c.SetTrash(r.Context(), r.PathValue("name"), keep) })
	}
}

// createWithTrash creates a volume, and turns its trash on. A node that is too old can prevent only
// the latter, which the status then shows.
func (s *Server) createWithTrash(ctx context.Context, c Cluster, req volumeRequest) (replica.VolumeStatus, error) {
	v, err := c.CreateVolume(ctx, req.Name, req.Replicas)
	if err != nil || req.NoTrash {
		return v, err
	}
	if err := c.SetTrash(ctx, req.Name, replica.DefaultTrashTime); err != nil {
		s.log.Warn("a new volume has no trash", "event", "trash-off", "volume", req.Name, "cause", err)
	} else {
		v.TrashSec = int64(replica.DefaultTrashTime / time.Second)
	}
	return v, nil
}
