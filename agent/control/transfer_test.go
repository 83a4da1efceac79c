package control

import (
	"net/http"
	"path/filepath"
	"testing"
)

// Goal: only an export that skips bad blocks names a level, so that an older agent refuses it and
// serves all others. Method: a server that answers with the level that was asked for.
func TestExport_LevelOfSkipBadBlocks(t *testing.T) {
	path := filepath.Join(t.TempDir(), "c.sock")
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refuse(w, &Error{Text: "level [" + r.Header.Get(LevelHeader) + "]"})
	})}
	go server.Serve(l)
	defer server.Close()
	c := NewClient(path)
	defer c.Close()
	for skip, want := range map[bool]string{false: "level []", true: "level [12]"} {
		_, err := c.Export(t.Context(), "vm", ExportRequest{Path: "a", SkipBadBlocks: skip}, nil)
		mustSay(t, err, want)
	}
}
