package web

import (
	"net"

	"trinas/agent/internal/crowd"
)

// Crowd bounds the connections that l accepts.
//
// Deprecated: the agent no longer uses it.
func Crowd(l net.Listener, most int) net.Listener { return crowd.Limit(l, most) }
