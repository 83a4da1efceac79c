// Package call numbers the calls between nodes, so that the parts of a node cannot choose the same
// number.
//
// It must never send or answer a call. Floor 3.
package call

import (
	"errors"

	"trinas/replica/internal/verify"
	"trinas/replica/transport"
)

// The first byte of a call is its kind. Never reuse a number. Package group has the kinds 1, 2, 4 to
// 7, 16, 19, 20, 24, 28 to 31 and 33 (group/calls.go). The package that answers a call describes its format.
const (
	Status      = 3               // peers
	Probe       = 8               // replica/peer_probe.go
	Ask         = 9               // replica/peer_ask.go
	Verify      = verify.CallKind // 10
	Recall      = 11              // incarnation
	Incarnation = 12              // incarnation
	Loss        = 13              // incarnation
	Address     = 14              // addresses
	Snapshots   = 15              // images
	State       = 17              // replica/witness_peers.go
	Certify     = 18              // keys
	Changes     = 21              // images
	Named       = 22              // images
	Closest     = 23              // images
	Hold        = 25              // images
	ProbeDisks  = 26              // replica/health_oktostop.go
	Shutdown    = 27              // replica/health_shutdown.go
	MayFree     = 32              // expiry
)

// IsRemote reports whether err is the other node's reply to a call, and not a network failure.
func IsRemote(err error) bool {
	return errors.As(err, new(*transport.RemoteError))
}
