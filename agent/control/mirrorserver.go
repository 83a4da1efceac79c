package control

import (
	"context"
	"net/http"
)

func (s *Server) mirrorer() (Mirrorer, error) {
	if agent, ok := s.agent.(MirroringAgent); ok {
		return agent.Mirrorer()
	}
	return nil, &Error{Text: "this agent has no mirrors", Hint: "upgrade trinas on this node"}
}

func (s *Server) mirrorRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /v1/mirrors", using(s.mirrorer, func(m Mirrorer, r *http.Request, _ struct{}) (any, error) {
		return m.Mirrors(r.Context())
	}))
	mux.HandleFunc("POST /v1/offers", using(s.mirrorer, func(m Mirrorer, r *http.Request, req OfferRequest) (any, error) {
		return m.OfferMirror(r.Context(), req)
	}))
	mux.HandleFunc("DELETE /v1/offers/{name}", using(s.mirrorer, func(m Mirrorer, r *http.Request, _ struct{}) (any, error) {
		return struct{}{}, m.RevokeOffer(r.Context(), r.PathValue("name"))
	}))
	mux.HandleFunc("POST /v1/mirrors", using(s.mirrorer, func(m Mirrorer, r *http.Request, req AddMirrorRequest) (any, error) {
		return m.AddMirror(r.Context(), req)
	}))
	mux.HandleFunc("POST /v1/mirrors/{name}", using(s.mirrorer, func(m Mirrorer, r *http.Request, req MirrorChange) (any, error) {
		return m.ChangeMirror(r.Context(), r.PathValue("name"), req)
	}))
	mux.HandleFunc("DELETE /v1/mirrors/{name}", using(s.mirrorer, func(m Mirrorer, r *http.Request, _ struct{}) (any, error) {
		return m.RemoveMirror(r.Context(), r.PathValue("name"), r.URL.Query().Get("guest"))
	}))
	mux.HandleFunc("GET /v1/mirrors/{name}/copies", using(s.mirrorer, func(m Mirrorer, r *http.Request, _ struct{}) (any, error) {
		return m.Copies(r.Context(), r.PathValue("name"), r.URL.Query().Get("guest"))
	}))
	mux.HandleFunc("POST /v1/mirrors/{name}/verify", using(s.mirrorer, func(m Mirrorer, r *http.Request, job MirrorJob) (any, error) {
		return m.VerifyMirror(r.Context(), r.PathValue("name"), job)
	}))
	mux.HandleFunc("POST /v1/mirrors/{name}/handover", using(s.mirrorer, func(m Mirrorer, r *http.Request, job MirrorJob) (any, error) {
		return m.HandOver(r.Context(), r.PathValue("name"), job)
	}))
	mux.HandleFunc("POST /v1/mirrors/{name}/undo-takeover", using(s.mirrorer, func(m Mirrorer, r *http.Request, req undoRequest) (any, error) {
		return m.UndoTakeover(r.Context(), r.PathValue("name"), req.Guests)
	}))
}

// checkActivation refuses an image whose guest another site has taken over.
func (s *Server) checkActivation(ctx context.Context, volume, path string) error {
	if m, err := s.mirrorer(); err == nil {
		return m.CheckActivation(ctx, volume, path)
	}
	return nil
}
