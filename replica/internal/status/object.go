package status

import (
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Object is what a problem concerns. With the problem's Check, it identifies the problem for mutes and
// alerts. Agents up to release 0.4.0 leave it zero.
type Object struct {
	// Cluster is set if the problem concerns the cluster as a whole, or its own state.
	Cluster bool `json:"cluster,omitempty"`
	// Nodes has the names of nodes, sorted and separated by spaces. A link has two.
	Nodes  string `json:"nodes,omitempty"`
	Volume string `json:"volume,omitempty"`
	Pool   string `json:"pool,omitempty"` // a named pool of the node
	// Mirror is the name of a mirror at its far site, and the ID of the offer at its source.
	Mirror string `json:"mirror,omitempty"`
	// File is a path in Volume, or else in the node's data directory.
	File text.Name `json:"file,omitempty"`
	// Time is when the problem began, in seconds since 1970, if another occurrence is a new problem.
	Time int64 `json:"time,omitempty"`
}

// OnNodes returns the Object for one node, or for several together.
func OnNodes(names ...string) Object {
	return Object{Nodes: strings.Join(slices.Sorted(slices.Values(names)), " ")}
}

// Subject identifies a problem for as long as it lasts. Stored mutes and alerts depend on its form.
func (p Problem) Subject() string {
	o := p.Object
	if o == (Object{}) {
		return p.textSubject()
	}
	subject := fmt.Sprintf("%s %q %q %q %q %d", p.Check, o.Nodes, o.Volume, o.Mirror, string(o.File), o.Time)
	if o.Pool != "" {
		subject += fmt.Sprintf(" %q", o.Pool)
	}
	return subject
}

// textSubject is the Subject of releases up to 0.4.0: the text up to its first colon, without the words
// that begin with a digit. It confuses the volumes 4tb and 8tb.
func (p Problem) textSubject() string {
	head, _, _ := strings.Cut(p.Text, ": ")
	words := slices.DeleteFunc(strings.Fields(head), func(word string) bool { return word[0] >= '0' && word[0] <= '9' })
	return p.Check + ": " + strings.Join(words, " ")
}

// OnReplica returns the Object for a node's replica of a group.
func OnReplica(c *catalog.Catalog, node string, group uint64) Object {
	if group == cluster.Group {
		return Object{Nodes: node, Cluster: true}
	}
	return Object{Nodes: node, Volume: c.VolumeName(volume.ID(group))}
}
