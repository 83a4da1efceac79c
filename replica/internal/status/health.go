package status

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
)

// Health summarizes how fit a node is to serve. It is "" if unknown, for example when the node's
// agent is too old to report it.
type Health string

// The values of Health, from best to worst.
const (
	Healthy  Health = "Healthy"
	Degraded Health = "Degraded" // the node serves, but is impaired
	Unfit    Health = "Unfit"    // the node should lead no group and get no new work
)

// Rank orders Health values, with 0 for the best. An unknown value counts as Healthy.
func Rank(h Health) int {
	return max(0, slices.Index([]Health{Healthy, Degraded, Unfit}, h))
}

// Machine is the host report: the state of the machine, which the surrounding program passes to
// this node and through it to the others (Node.SetHostReport).
type Machine struct {
	Health Health  `json:"health"` // of the machine alone
	Reason string  `json:"reason,omitempty"`
	Busy   float64 `json:"busy"` // from 0 (idle) to 1 (CPUs or disks saturated)

	// Host is NodeStatus.Host. Releases up to 0.5.0 omit it.
	Host string `json:"host,omitempty"`

	// Problems are the machine's contribution to the cluster's verdict. They are sent together with
	// the node's own problems.
	Problems []Problem `json:"-"`

	// Load holds the data for trinas load. The node forwards it without interpreting it.
	Load json.RawMessage `json:"load,omitempty"`
}

// Judgement collects the reasons why a node is not Healthy, and the worst Health among them.
type Judgement struct {
	Health  Health
	reasons []string
}

// Add adds a reason, unless h counts as Healthy.
func (j *Judgement) Add(h Health, reason string) {
	if Rank(h) == 0 {
		return
	}
	if Rank(h) > Rank(j.Health) {
		j.Health = h
	}
	j.reasons = append(j.reasons, cmp.Or(reason, "not told why"))
}

// Reason joins all reasons.
func (j *Judgement) Reason() string { return strings.Join(j.reasons, "; ") }
