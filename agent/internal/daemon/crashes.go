package daemon

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"trinas/agent/internal/problem"
	"trinas/replica"
)

const (
	// crashFile is in the runtime directory, which is in memory. So it never hangs, and a reboot is no crash.
	crashFile = "crashes.json"

	// Health reports manyCrashes within crashPeriod.
	manyCrashes = 3
	crashPeriod = 24 * time.Hour
	maxCrashes  = 100 // that are kept
)

// crashLog counts the processes that served, and ended without being asked to.
type crashLog struct {
	dir    string // "": nothing is counted
	record atomic.Pointer[crashRecord]
}

type crashRecord struct {
	Running bool        `json:"running"`
	Crashes []time.Time `json:"crashes"` // when each was noticed
}

// started notes that this process serves. expected means that the last one may have been killed on purpose.
func (c *crashLog) started(expected bool) {
	if c.dir == "" || c.record.Load() != nil {
		return
	}
	var r crashRecord
	if raw, err := os.ReadFile(filepath.Join(c.dir, crashFile)); err != nil || json.Unmarshal(raw, &r) != nil {
		r = crashRecord{}
	}
	if r.Running && !expected {
		r.Crashes = append(r.Crashes[max(0, len(r.Crashes)+1-maxCrashes):], time.Now())
	}
	c.save(crashRecord{true, r.Crashes})
}

// stopping notes that this process was asked to end.
func (c *crashLog) stopping() {
	if r := c.record.Load(); r != nil {
		c.save(crashRecord{false, r.Crashes})
	}
}

func (c *crashLog) save(r crashRecord) {
	c.record.Store(&r)
	raw, _ := json.Marshal(r)                                     // no field can fail to be encoded
	_ = os.WriteFile(filepath.Join(c.dir, crashFile), raw, 0o600) // the agent must run even if /run is full
}

func (c *crashLog) problems(node string) []replica.Problem {
	r := c.record.Load()
	if r == nil {
		return nil
	}
	recent := slices.DeleteFunc(slices.Clone(r.Crashes), func(t time.Time) bool { return time.Since(t) > crashPeriod })
	if len(recent) < manyCrashes {
		return nil
	}
	return []replica.Problem{problem.AgentCrashes.Problem(replica.ProblemObject{Nodes: node},
		"on "+node+": journalctl -u trinas shows why; attach the file from trinas report to a bug report; this warning ends within 24 hours of the last crash",
		"the agent on %s has crashed or was killed repeatedly: %d times, last at %s", node, len(recent), recent[len(recent)-1].UTC().Format("2006-01-02 15:04 UTC"))}
}
