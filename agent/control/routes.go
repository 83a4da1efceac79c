package control

import (
	"fmt"
	"net/http"
)

// withStreams adds the routes of streams, which only the control socket serves.
func (s *Server) withStreams(others http.Handler) http.Handler {
	checked := func(h http.HandlerFunc) http.HandlerFunc {
		return http.MaxBytesHandler(s.fit(h), maxRequestBytes).ServeHTTP
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/volumes/{name}/import", checked(s.importFile))
	mux.HandleFunc("POST /v1/volumes/{name}/export", checked(s.exportFile))
	mux.HandleFunc("POST /v1/volumes/{name}/scratch", checked(s.scratch))
	mux.Handle("/", others)
	return mux
}

// routes maps requests to their handlers.
func (s *Server) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/status", s.status)
	mux.HandleFunc("POST /v1/init", s.init)
	mux.HandleFunc("POST /v1/join", s.join)
	mux.HandleFunc("POST /v1/token", s.token)
	mux.HandleFunc("GET /v1/load", s.load)
	mux.HandleFunc("GET /v1/top", s.top)
	mux.HandleFunc("GET /v1/space", s.space)
	mux.HandleFunc("POST /v1/volumes/{name}/quota", s.setQuota)
	mux.HandleFunc("GET /v1/protection", using(s.protector, getProtection))
	mux.HandleFunc("POST /v1/volumes/{name}/protect", using(s.protector, protect))
	mux.HandleFunc("DELETE /v1/points", using(s.protector, deletePoints))
	mux.HandleFunc("POST /v1/restore", using(s.protector, s.restore))
	mux.HandleFunc("GET /v1/trash", using(s.protector, getTrash))
	mux.HandleFunc("POST /v1/volumes/{name}/trash", s.setTrash)
	mux.HandleFunc("DELETE /v1/volumes/{name}/trash", using(s.protector, emptyTrash))
	mux.HandleFunc("POST /v1/volumes/{name}/trash/restore", using(s.protector, restoreDisk))
	s.mirrorRoutes(mux)
	mux.HandleFunc("GET /v1/probe", s.probe)
	mux.HandleFunc("GET /v1/volumes", s.volumes)
	mux.HandleFunc("POST /v1/volumes", s.createVolume)
	mux.HandleFunc("DELETE /v1/volumes/{name}", s.deleteVolume)
	mux.HandleFunc("POST /v1/volumes/{name}/primary", s.setPrimary)
	mux.HandleFunc("POST /v1/volumes/{name}/move", s.moveVolume)
	mux.HandleFunc("POST /v1/volumes/{name}/replicas", s.setReplicas)
	mux.HandleFunc("POST /v1/volumes/{name}/verify", s.verify)
	mux.HandleFunc("POST /v1/volumes/{name}/retry", s.retryReplica)
	mux.HandleFunc("POST /v1/volumes/{name}/rebuild", s.rebuildReplica)
	mux.HandleFunc("GET /v1/keys", s.keys)
	mux.HandleFunc("POST /v1/keys/renew", s.renewKeys)
	mux.HandleFunc("DELETE /v1/nodes/{name}", s.removeNode)
	mux.HandleFunc("POST /v1/nodes/{name}/replace", s.replaceNode)
	mux.HandleFunc("POST /v1/nodes/{name}/address", s.setAddress)
	mux.HandleFunc("GET /v1/ok-to-stop", s.okToStop)
	mux.HandleFunc("POST /v1/survive", s.survive)
	mux.HandleFunc("GET /v1/events", s.events)
	mux.HandleFunc("POST /v1/web", s.web)
	mux.HandleFunc("POST /v1/nodes/{name}/ask/{topic}", s.ask)
	mux.HandleFunc("GET /v1/volumes/{name}/service", s.service)
	mux.HandleFunc("GET /v1/volumes/{name}/images", s.images)
	mux.HandleFunc("GET /v1/volumes/{name}/file", s.file)
	mux.HandleFunc("GET /v1/volumes/{name}/files", s.listFiles)
	mux.HandleFunc("POST /v1/volumes/{name}/resize", s.resizeFile)
	mux.HandleFunc("POST /v1/volumes/{name}/remove", s.removeFile)
	mux.HandleFunc("GET /v1/storages", s.storages)
	mux.HandleFunc("GET /v1/volumes/{name}/map", s.fileMap)
	mux.HandleFunc("GET /v1/volumes/{name}/snapshots", s.snapshots)
	mux.HandleFunc("POST /v1/volumes/{name}/snapshots", s.takeSnapshot)
	mux.HandleFunc("DELETE /v1/volumes/{name}/snapshots", s.deleteSnapshots)
	mux.HandleFunc("DELETE /v1/volumes/{name}/snapshots/{snapshot}", s.deleteSnapshot)
	mux.HandleFunc("POST /v1/volumes/{name}/snapshots/{snapshot}/open", s.openSnapshot)
	mux.HandleFunc("GET /v1/volumes/{name}/changes", s.changes)
	mux.HandleFunc("POST /v1/volumes/{name}/rollback", s.rollback)
	mux.HandleFunc("POST /v1/volumes/{name}/clone", s.clone)
	mux.HandleFunc("GET /v1/volumes/{name}/disk", s.disk)
	mux.HandleFunc("POST /v1/volumes/{name}/disk/reopen", s.reopen)
	mux.HandleFunc("GET /v1/volumes/{name}/users", s.imageUse)
	mux.HandleFunc("DELETE /v1/volumes/{name}/users/{pid}", s.forgetUser)
	mux.HandleFunc("POST /v1/volumes/{name}/provide", s.provide)
	mux.HandleFunc("POST /v1/volumes/{name}/activate", s.activate)
	mux.HandleFunc("POST /v1/volumes/{name}/deactivate", s.deactivate)
	mux.HandleFunc("POST /v1/volumes/{name}/clients", s.allow)
	mux.HandleFunc("DELETE /v1/volumes/{name}/clients/{client...}", s.deny)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		refuse(w, http.StatusNotFound, &Error{
			Text: fmt.Sprintf("the agent does not know the request %s %s", r.Method, r.URL.Path),
			Hint: "command line and agent are of different versions; restart the agent",
		})
	})
	return mux
}
