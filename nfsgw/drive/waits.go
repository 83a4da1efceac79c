package drive

import (
	"strings"
	"time"

	"trinas/nfsgw/internal/inflight"
	"trinas/replica/text"
)

// FileWait describes the unanswered requests for one image.
type FileWait = inflight.Wait

// OpenWait is a connection that waits for its image to open. QEMU holds back the guest's requests
// meanwhile, so the server does not see them.
type OpenWait struct {
	Volume string
	Path   text.Name
	Age    time.Duration
}

// Waits returns the requests and the opens that have been unanswered for at least minAge.
func (s *Server) Waits(minAge time.Duration) (files []FileWait, opens []OpenWait) {
	now := time.Now()
	files = s.inflight.Waits(now, minAge)
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if age := now.Sub(c.opening); !c.opening.IsZero() && age >= minAge {
			export, _, _ := splitCachedName(c.asked)
			vol, path, _ := strings.Cut(export, "/")
			opens = append(opens, OpenWait{Volume: vol, Path: text.ParseName(path), Age: age})
		}
	}
	return files, opens
}

// beginOpen records that the client waits for an export, until end is called.
func (c *conn) beginOpen(name string) (end func()) {
	set := func(opening time.Time) {
		c.server.mu.Lock()
		defer c.server.mu.Unlock()
		c.asked, c.opening = name, opening
	}
	set(time.Now())
	return func() { set(time.Time{}) }
}
