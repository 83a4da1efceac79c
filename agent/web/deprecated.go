package web

import (
	"net"

	"trinas/agent/internal/connlimit"
)

// Crowd bounds the connections that l accepts.
//
// Deprecated: the agent no longer uses it.
func Crowd(l net.Listener, most int) net.Listener { return connlimit.Limit(l, most) }
