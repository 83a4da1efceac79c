package pve

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"time"
)

// Shutdown records that trinas shutdown powers a host off, and what that host has changed in HA. It is written
// before each change, so that any other host can undo it.
type Shutdown struct {
	Began time.Time `json:"began"`
	Due   time.Time `json:"due,omitzero"` // by then the host is off; zero once it has booted again

	Disarmed     bool   `json:"disarmed,omitempty"`
	DisarmBefore string `json:"disarm_before,omitempty"` // the admin's own mode; "": HA was armed
	PolicyBefore string `json:"policy_before,omitempty"` // "": shutdown_policy is unchanged
}

const shutdownSuffix = ".shutdown"

// Shutdowns returns the records by the host's name in lower case. With an error, some are missing or guessed.
func (d Dir) Shutdowns() (map[string]Shutdown, error) {
	names, failure := d.files().list(ours)
	if errors.Is(failure, fs.ErrNotExist) {
		return nil, nil
	}
	all := map[string]Shutdown{}
	for _, name := range names {
		host, ok := strings.CutSuffix(name, shutdownSuffix)
		if !ok {
			continue
		}
		raw, err := d.read(path.Join(ours, name))
		if failure = errors.Join(failure, err); raw == nil {
			continue
		}
		var s Shutdown
		if err := json.Unmarshal(raw, &s); err != nil {
			failure = errors.Join(failure, fmt.Errorf("%s is damaged: %w; delete it, and run trinas ha advise", path.Join(d.String(), ours, name), err))
			s = Shutdown{Disarmed: true} // so that health warns
		}
		all[host] = s
	}
	return all, failure
}

// SetShutdown replaces the record of a host, or removes it if s is the zero value. The agent's proxy has no right
// to do this.
func (d Dir) SetShutdown(host string, s Shutdown) error {
	return d.setRecord(path.Join(ours, strings.ToLower(host)+shutdownSuffix), s, s == Shutdown{})
}

// RequestedDisarm returns HA's state, and what ManagerStatus.Disarmed will be once the CRM has read its queue.
func (d Dir) RequestedDisarm() (status ManagerStatus, mode string, err error) {
	queue, err := d.read("ha/crm_commands") // first, because commands move from there into the state
	if err == nil {
		status, err = d.ManagerStatus()
	}
	mode = status.Disarmed()
	for line := range strings.Lines(string(queue)) {
		switch command, argument, _ := strings.Cut(strings.TrimSpace(line), " "); {
		case command == "arm-ha":
			mode = ""
		case command == "disarm-ha" && mode == "": // the CRM ignores a second one
			mode = argument
		}
	}
	return status, mode, err
}

// HasHAMaster reports whether a CRM holds the master's lock. The agent's proxy has no right to do this.
func (d Dir) HasHAMaster() bool {
	_, err := d.files().list("priv/lock/ha_manager_lock")
	return err == nil
}
