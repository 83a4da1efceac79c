package check

import (
	"encoding/json"
	"fmt"
)

// Level is the severity of a finding.
type Level int

// The levels, from best to worst.
const (
	OK Level = iota
	Warning
	Error
)

// String is "ok", "warning" or "error".
func (l Level) String() string { return [...]string{"ok", "warning", "error"}[l] }

// MarshalJSON writes the result of String.
func (l Level) MarshalJSON() ([]byte, error) { return json.Marshal(l.String()) }

// Finding is one line of the result.
type Finding struct {
	Check string `json:"check"` // what was examined, such as "clock"
	Level Level  `json:"level"`
	Text  string `json:"text"`
	Do    string `json:"do,omitempty"` // the next step; empty only if Level is OK
}

// Worst is the highest level among the findings.
func Worst(found []Finding) Level {
	worst := OK
	for _, f := range found {
		worst = max(worst, f.Level)
	}
	return worst
}

// name is the value of Finding.Check. Scripts match on these names, so they never change.
type name string

const (
	addressesCheck     name = "addresses"
	agentCheck         name = "agent"
	certificatesCheck  name = "certificates"
	clockCheck         name = "clock"
	clusterCheck       name = "cluster"
	configurationCheck name = "configuration"
	diskCheck          name = "disk"
	fileSystemCheck    name = "file system"
	guestsCheck        name = "guests"
	limitsCheck        name = "limits"
	machineCheck       name = "machine"
	marginCheck        name = "margin"
	memoryCheck        name = "memory"
	mountsCheck        name = "mounts"
	mtuCheck           name = "mtu"
	networkCheck       name = "network"
	portsCheck         name = "ports"
	unitCheck          name = "unit"
	versionsCheck      name = "versions"
	zfsCheck           name = "zfs"
)

func (n name) finding(level Level, text, do string) Finding {
	return Finding{string(n), level, text, do}
}
func (n name) warning(text, do string) Finding { return n.finding(Warning, text, do) }
func (n name) error(text, do string) Finding   { return n.finding(Error, text, do) }

func (n name) ok(format string, values ...any) Finding {
	return n.finding(OK, fmt.Sprintf(format, values...), "")
}
