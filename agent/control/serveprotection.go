package control

import (
	"context"
	"net/http"
	"time"
)

func (s *Server) protector() (Protector, error) {
	if agent, ok := s.agent.(ProtectingAgent); ok {
		return agent.Protector()
	}
	return nil, &Error{Text: "this agent has no trash and no restore points", Hint: "upgrade trinas on this node"}
}

func (s *Server) protectionRoutes(mux *http.ServeMux) {
	s.pointRoutes(mux)
	serve(mux, getProtection, s.protector, func(p Protector, r request, _ none) (Protection, error) {
		return p.Protection(r.ctx, r.query.Get("volume"), r.query.Get("guest"), r.query.Get("points") == "1")
	})
	serve(mux, postProtect, s.protector, func(p Protector, r request, in ProtectRequest) (none, error) {
		return none{}, p.Protect(r.ctx, r.name, in)
	})
	serve(mux, deletePoints, s.protector, func(p Protector, r request, _ none) (Deleted, error) {
		return p.DeletePoints(r.ctx, r.query.Get("volume"), r.query.Get("guest"), r.query.Get("point"))
	})
	serve(mux, postRestore, s.protector, func(p Protector, r request, in RestoreRequest) (Restored, error) {
		if in.Mirror == "" {
			return p.Restore(r.ctx, in)
		}
		m, err := s.mirrorer()
		if err != nil {
			return Restored{}, err
		}
		return m.RestoreCopy(r.ctx, in)
	})
	serve(mux, getTrash, s.protector, func(p Protector, r request, _ none) ([]TrashedDisk, error) {
		return p.Trash(r.ctx, r.query.Get("volume"))
	})
	serve(mux, postTrash, s.agent.Cluster, func(c Cluster, r request, in trashRequest) (none, error) {
		return none{}, c.SetTrash(r.ctx, r.name, time.Duration(min(max(in.KeepSec, -1), 1<<32))*time.Second)
	})
	serve(mux, deleteTrash, s.protector, func(p Protector, r request, _ none) (Deleted, error) {
		return p.EmptyTrash(r.ctx, r.name, r.query.Get("guest"))
	})
	serve(mux, postRestoreDisk, s.protector, func(p Protector, r request, in RestoreDiskRequest) (RestoredDisk, error) {
		return p.RestoreDisk(r.ctx, r.name, in)
	})
}

func (s *Server) mirrorer() (Mirrorer, error) {
	if agent, ok := s.agent.(MirroringAgent); ok {
		return agent.Mirrorer()
	}
	return nil, &Error{Text: "this agent has no mirrors", Hint: "upgrade trinas on this node"}
}

// checkActivation refuses an image whose guest another site has taken over.
func (s *Server) checkActivation(ctx context.Context, volume, path string) error {
	if m, err := s.mirrorer(); err == nil {
		return m.CheckActivation(ctx, volume, path)
	}
	return nil
}

func (s *Server) mirrorRoutes(mux *http.ServeMux) {
	serve(mux, getMirrors, s.mirrorer, func(m Mirrorer, r request, _ none) (Mirrors, error) {
		return m.Mirrors(r.ctx)
	})
	serve(mux, postOffer, s.mirrorer, func(m Mirrorer, r request, in OfferRequest) (Offered, error) {
		return m.OfferMirror(r.ctx, in)
	})
	serve(mux, deleteOffer, s.mirrorer, func(m Mirrorer, r request, _ none) (none, error) {
		return none{}, m.RevokeOffer(r.ctx, r.name)
	})
	serve(mux, postMirror, s.mirrorer, func(m Mirrorer, r request, in AddMirrorRequest) (Mirror, error) {
		return m.AddMirror(r.ctx, in)
	})
	serve(mux, postMirrorChange, s.mirrorer, func(m Mirrorer, r request, in MirrorChange) (Mirror, error) {
		return m.ChangeMirror(r.ctx, r.name, in)
	})
	serve(mux, deleteMirror, s.mirrorer, func(m Mirrorer, r request, _ none) (Deleted, error) {
		return m.RemoveMirror(r.ctx, r.name, r.query.Get("guest"))
	})
	serve(mux, getCopies, s.mirrorer, func(m Mirrorer, r request, _ none) (Protection, error) {
		return m.Copies(r.ctx, r.name, r.query.Get("guest"))
	})
	serve(mux, postVerifyMirror, s.mirrorer, func(m Mirrorer, r request, in MirrorJob) (MirrorJobState, error) {
		return m.VerifyMirror(r.ctx, r.name, in)
	})
	serve(mux, postHandOver, s.mirrorer, func(m Mirrorer, r request, in MirrorJob) (MirrorJobState, error) {
		return m.HandOver(r.ctx, r.name, in)
	})
	serve(mux, postUndoTakeover, s.mirrorer, func(m Mirrorer, r request, in undoRequest) ([]string, error) {
		return m.UndoTakeover(r.ctx, r.name, in.Guests)
	})
}
