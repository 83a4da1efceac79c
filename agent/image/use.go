package image

import (
	"errors"
	"fmt"
	"strings"
)

// User is a process that has an image open for writing over NBD.
type User struct {
	Node      string `json:"node"`
	PID       int    `json:"pid"`
	Program   string `json:"program"`
	Guest     int    `json:"guest,omitempty"`  // the virtual machine of Proxmox VE that it runs
	Connected bool   `json:"connected"`        // false: the agent has ended its connection, and it has made no request since
	Cached    bool   `json:"cached,omitempty"` // it has a write cache; releases up to 0.7.0 do not say so
}

func (u User) String() string {
	if u.Guest != 0 {
		return fmt.Sprintf("VM %d on node %s", u.Guest, u.Node)
	}
	return fmt.Sprintf("process %d (%s) on node %s", u.PID, u.Program, u.Node)
}

// UsersText names users in a sentence.
func UsersText(users []User) string {
	texts := make([]string, len(users))
	for i, u := range users {
		texts[i] = u.String()
	}
	return strings.Join(texts, ", ")
}

// Use says who uses an image, on this node and on the others where it is active. Nodes that have been
// silent for 10 s are left out: the next activation fences them.
type Use struct {
	Node        string   `json:"node"`        // the one that answers
	Active      bool     `json:"active"`      // on it
	Users       []User   `json:"users"`       // on all nodes
	Idle        []string `json:"idle"`        // other nodes where it is active without a user
	Outdated    []string `json:"outdated"`    // other nodes where it is active, which they or the primary are too old to tell of
	Unreachable []string `json:"unreachable"` // other nodes where it is active, and that do not answer
}

// DeferredError says that a deactivation has been accepted, and happens when the image's users have closed it.
type DeferredError struct{ Users []User }

func (e *DeferredError) Error() string {
	return "the image stays active until it is closed by " + UsersText(e.Users)
}

// ErrActiveImages: a volume cannot be deleted, because guests may be using it.
var ErrActiveImages = errors.New("has active images")
