package alert

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

// StateName is the file in the data directory that holds the record of the last message.
const StateName = "alert.json"

// record describes the last message that any node has sent. It is never modified in place.
type record struct {
	Verdict replica.Verdict `json:"verdict"`
	Time    time.Time       `json:"time,omitzero"` // by the sender's clock; zero: no message yet
	// Problems has the keys of the problems at that time, sorted. Release 0.3.0 leaves it out.
	Problems []string `json:"problems,omitempty"`
	// Disputed means that nodes have sent different verdicts without knowing of each other. The
	// admin needs another message then, whatever the verdict is.
	Disputed bool `json:"disputed,omitempty"`
	// Versions is a version vector. It maps a node's ID to a number that grows with each message of
	// that node. So records are ordered without comparing the clocks of different nodes.
	Versions map[uint64]int64 `json:"versions,omitempty"`
}

// after returns the record that follows r when a node has sent a message.
func (r record) after(node uint64, v replica.Verdict, now time.Time) record {
	// The clock keeps the number growing even if this node has lost its file.
	version := max(r.Versions[node]+1, now.Unix())
	return record{Verdict: v, Time: now, Versions: maxVersions(r.Versions, map[uint64]int64{node: version})}
}

// covers reports whether r takes all messages into account that other does.
func (r record) covers(other record) bool {
	for node, version := range other.Versions {
		if r.Versions[node] < version {
			return false
		}
	}
	return true
}

// merge combines r with the record of a data node, and reports whether the result is new.
func (r record) merge(other record) (merged record, changed bool) {
	switch ours, theirs := r.covers(other), other.covers(r); {
	case ours && !theirs:
		return r, false
	case theirs && !ours:
		return other, true
	}
	merged = r
	if other.Verdict.Code() > r.Verdict.Code() {
		merged.Verdict = other.Verdict
	}
	if other.Time.After(r.Time) {
		merged.Time = other.Time
	}
	merged.Disputed = r.Disputed || other.Disputed || r.Verdict != other.Verdict
	merged.Versions, merged.Problems = maxVersions(r.Versions, other.Versions), sortedSet(slices.Concat(r.Problems, other.Problems))
	return merged, !r.covers(other) || merged.Verdict != r.Verdict || merged.Disputed != r.Disputed
}

// mergeWitness is merge for the record of a witness, which is trusted less. Its record can cause a
// further message, but cannot suppress or delay one.
func (r record) mergeWitness(id uint64, other record) (merged record, changed bool) {
	if other.Versions[id] <= r.Versions[id] {
		return r, false
	}
	r.Disputed = r.Disputed || other.Disputed || other.Verdict != r.Verdict
	r.Versions = maxVersions(r.Versions, map[uint64]int64{id: other.Versions[id]})
	return r, true
}

func maxVersions(a, b map[uint64]int64) map[uint64]int64 {
	out := map[uint64]int64{}
	maps.Copy(out, a)
	for node, version := range b {
		out[node] = max(out[node], version)
	}
	return out
}

// loadRecord reads the record. If the file is missing or damaged, the admin is assumed to expect a
// healthy cluster.
func loadRecord(fsys disk.FS) record {
	var r record
	raw, err := disk.ReadFile(fsys, StateName)
	if err != nil || json.Unmarshal(raw, &r) != nil || r.Verdict == "" {
		return record{Verdict: replica.OK}
	}
	return r
}

func (r record) save(fsys disk.FS) error {
	raw, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return disk.ReplaceFile(fsys, StateName, raw)
}
