// Package drill injects a node failure into a running cluster, and measures the effect on clients.
//
// A probe on every node continuously writes small synced blocks and reads them back. Like a guest,
// it uses its own node's NFS server. One node injects the fault. It hands the primary over, has
// another node's agent killed or stopped, or has that node's log disk throttled. It measures the
// failover time on its own clock. The command line coordinates the drill (Run), so any agent can be
// the target.
//
// It must never inject a fault while a replica is not UpToDate or another drill is running. A drill
// must never outlive the command that started it, or leave a file or a throttle behind.
//
// Floor 4.
package drill

import (
	"fmt"
	"slices"
	"time"

	"trinas/agent/internal/ask"
)

// Topic is the topic of the requests to agents (replica.Node.Ask).
const Topic = "drill"

// topic is Topic with its types.
const topic ask.Topic[request, answer] = Topic

// Kind is the fault that a drill injects.
type Kind string

const (
	Handover Kind = "handover"  // the volume's primary moves to another node
	Kill     Kind = "kill"      // the agent is killed with SIGKILL, and systemd restarts it
	Silence  Kind = "silence"   // the agent is stopped with SIGSTOP for silenceTime, so it neither answers nor refuses
	SlowDisk Kind = "slow-disk" // the syncs of the log take a hundred times as long, for slowTime
)

// Kinds lists all kinds.
func Kinds() []Kind { return []Kind{Handover, Kill, Silence, SlowDisk} }

// Check returns an error for an unknown kind.
func (k Kind) Check() error {
	if slices.Contains(Kinds(), k) {
		return nil
	}
	return fmt.Errorf("there is no drill named %q: use one of %v", string(k), Kinds())
}

// Does describes the fault for the admin.
func (k Kind) Does() string {
	switch k {
	case Handover:
		return "the primary is handed over to the next node"
	case Kill:
		return "its agent is killed (SIGKILL) while it is primary; systemd starts it again"
	case Silence:
		return fmt.Sprintf("its agent is frozen (SIGSTOP) for %s while it is primary, and its guests wait as long", silenceTime)
	case SlowDisk:
		return fmt.Sprintf("its log syncs 100 times slower for %s, once as primary and once as secondary", slowTime)
	}
	return ""
}

const (
	silenceTime = 4 * time.Second // longer than any failover: an election takes at most twice raft.election
	slowTime    = 10 * time.Second
	slowFactor  = 100
	slowMost    = time.Second // the limit for one throttled write, because log.stuck_after is at least 2 s

	// LeaseTime is how long an agent continues a drill that is not renewed.
	LeaseTime  = 30 * time.Second
	renewEvery = 5 * time.Second

	roundTimeout = 3 * time.Minute // from a fault until all replicas are UpToDate; a log counts as slow for 30 s
	askTimeout   = 10 * time.Second
	retryEvery   = 50 * time.Millisecond
	pollEvery    = 20 * time.Millisecond
	stayTime     = 2 * time.Second        // a node that is still the primary after this time counts as not replaced
	tailTime     = 250 * time.Millisecond // how long pauses are still measured after the recovery
)

// The requests to an agent.
const (
	doHello  = "hello"  // describe the agent
	doBegin  = "begin"  // start a session and its probe
	doRenew  = "renew"  // continue for another LeaseTime
	doMark   = "mark"   // return the probe's measurements since the last mark
	doInject = "strike" // inject a fault on a node; the reply does not wait for that
	doRound  = "round"  // return the result of that fault
	doAct    = "act"    // inject the fault on this node
	doStop   = "stop"   // stop the probe, and return its acknowledged writes
	doCheck  = "check"  // compare another node's file with that node's acknowledged writes
	doEnd    = "end"    // remove everything
)

// request is a request to an agent. Do decides which fields apply. All requests except hello name the
// session.
type request struct {
	Do      string  `json:"do"`
	Session string  `json:"session,omitempty"`
	Volume  string  `json:"volume,omitempty"`  // begin
	Kind    Kind    `json:"kind,omitempty"`    // begin, strike, act
	Number  int     `json:"number,omitempty"`  // strike, round: the number of the fault, from 1
	Victim  string  `json:"victim,omitempty"`  // strike
	To      string  `json:"to,omitempty"`      // strike: the next primary for handover, and the primary for slow-disk
	Node    string  `json:"node,omitempty"`    // check: the node that has written the file
	Ledger  *Ledger `json:"ledger,omitempty"`  // check
	Samples bool    `json:"samples,omitempty"` // mark: include the latencies
}

// answer is an agent's reply. If Refused is set, it has the reason, and the request must not be repeated.
type answer struct {
	Refused    string  `json:"refused,omitempty"`
	Boot       int64   `json:"boot,omitempty"`       // hello: it changes with each start of the agent
	Supervised bool    `json:"supervised,omitempty"` // hello: systemd restarts the agent
	Slow       bool    `json:"slow,omitempty"`       // hello: the disk of its log counts as slow
	Window     *Window `json:"window,omitempty"`     // mark
	Round      *Round  `json:"round,omitempty"`      // round: nil until it is over
	Tally      *Tally  `json:"tally,omitempty"`      // stop
	Losses     *Losses `json:"losses,omitempty"`     // check
}

// Round describes one fault and the recovery from it. The node that injects the fault measures the times.
type Round struct {
	Number int       `json:"number"`
	Error  string    `json:"error,omitempty"` // why the round has failed; the other fields are then invalid
	Victim string    `json:"victim"`
	To     string    `json:"to"`   // the primary afterwards
	Role   string    `json:"role"` // the victim's role: "primary" or "secondary"
	At     time.Time `json:"at"`
	// Move is the time from the fault until another primary has acknowledged a write. It is 0 if none has
	// taken over.
	Move time.Duration `json:"move_ns"`
	// UpToDate is the time from the fault until all replicas were UpToDate.
	UpToDate time.Duration `json:"up_to_date_ns"`
	// Windows has the measurements of each node's probe during that time. For slow-disk they cover the time
	// with the throttle, and Before and After cover equal times without it.
	Windows map[string]Window `json:"windows"`
	Before  map[string]Window `json:"before,omitempty"`
	After   map[string]Window `json:"after,omitempty"`
}

// Tally has the totals of a probe.
type Tally struct {
	Ledger Ledger `json:"ledger"`
	Stale  int    `json:"stale"` // reads that did not return the last write
	Error  string `json:"error,omitempty"`
}

// fileName is the probe's file in the volume's root directory.
func fileName(node string) string { return ".trinas-drill-" + node }
