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

// Topic is what an agent is asked under (replica.Node.Ask).
const Topic = "drill"

// topic is Topic with its types.
const topic ask.Topic[request, answer] = Topic

// Kind is what a drill does to a node.
type Kind string

const (
	Handover Kind = "handover"  // its volume's primary is handed to another node
	Kill     Kind = "kill"      // its agent's process is killed (SIGKILL), and started again by systemd
	Silence  Kind = "silence"   // its agent's process is stopped (SIGSTOP) for silenceTime: no answer, no refusal
	SlowDisk Kind = "slow-disk" // the syncs of its log take a hundred times as long, for slowTime
)

// Kinds lists all.
func Kinds() []Kind { return []Kind{Handover, Kill, Silence, SlowDisk} }

// Check reports a kind that there is not.
func (k Kind) Check() error {
	if slices.Contains(Kinds(), k) {
		return nil
	}
	return fmt.Errorf("there is no drill named %q: use one of %v", string(k), Kinds())
}

// Does says what it does to each node, in words.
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
	silenceTime = 4 * time.Second // longer than any takeover: an election takes twice raft.election at most
	slowTime    = 10 * time.Second
	slowFactor  = 100
	slowMost    = time.Second // of one throttled write: log.stuck_after is 2 s at least

	// LeaseTime is how long an agent continues with a drill that nobody has asked it to continue with.
	LeaseTime  = 30 * time.Second
	renewEvery = 5 * time.Second

	roundTimeout = 3 * time.Minute // of one strike, until all replicas are UpToDate again; a log counts as slow for 30 s
	askTimeout   = 10 * time.Second
	retryEvery   = 50 * time.Millisecond
	lookEvery    = 20 * time.Millisecond
	stayTime     = 2 * time.Second        // after which a primary that is still it has not been replaced
	tailTime     = 250 * time.Millisecond // how long pauses are still looked for after all is well again
)

// What an agent is asked to do.
const (
	doHello  = "hello"  // who are you
	doBegin  = "begin"  // start a session and its probe
	doRenew  = "renew"  // continue for another LeaseTime
	doMark   = "mark"   // tell what the probe has seen since the last mark
	doInject = "strike" // strike a node; answered at once
	doRound  = "round"  // how far is that
	doAct    = "act"    // do it to yourself
	doStop   = "stop"   // stop the probe, tell what was acknowledged
	doCheck  = "check"  // compare another node's file with what was acknowledged to it
	doEnd    = "end"    // remove everything
)

// request is what an agent is asked; which fields count follows Do. All but hello name the session.
type request struct {
	Do      string  `json:"do"`
	Session string  `json:"session,omitempty"`
	Volume  string  `json:"volume,omitempty"`  // begin
	Kind    Kind    `json:"kind,omitempty"`    // begin, strike, act
	Number  int     `json:"number,omitempty"`  // strike, round: counts strikes from 1
	Victim  string  `json:"victim,omitempty"`  // strike
	To      string  `json:"to,omitempty"`      // strike: handover goes there; slow-disk: the primary
	Node    string  `json:"node,omitempty"`    // check: whose file
	Ledger  *Ledger `json:"ledger,omitempty"`  // check
	Samples bool    `json:"samples,omitempty"` // mark: with latencies
}

// answer is what it says. Refused: it was not done, and why; it is not to be asked again.
type answer struct {
	Refused    string  `json:"refused,omitempty"`
	Boot       int64   `json:"boot,omitempty"`       // hello: another one after each start of the agent
	Supervised bool    `json:"supervised,omitempty"` // hello: systemd starts it again
	Slow       bool    `json:"slow,omitempty"`       // hello: its log's disk counts as slow
	Window     *Window `json:"window,omitempty"`     // mark
	Round      *Round  `json:"round,omitempty"`      // round: nil until it is over
	Tally      *Tally  `json:"tally,omitempty"`      // stop
	Losses     *Losses `json:"losses,omitempty"`     // check
}

// Round is one strike and what followed. Times are the striking node's.
type Round struct {
	Number int       `json:"number"`
	Error  string    `json:"error,omitempty"` // why it could not be done; the rest is then not to be used
	Victim string    `json:"victim"`
	To     string    `json:"to"`   // the primary afterwards
	Role   string    `json:"role"` // of the victim: "primary", or "secondary"
	At     time.Time `json:"at"`
	// Move is from the order until the first write after it that another primary has answered; 0 when
	// none took over.
	Move time.Duration `json:"move_ns"`
	// UpToDate is from the order until all replicas were.
	UpToDate time.Duration `json:"up_to_date_ns"`
	// Windows is what each node's probe has seen in that time; for slow-disk while the throttle was on, and Before and After
	// in times as long without.
	Windows map[string]Window `json:"windows"`
	Before  map[string]Window `json:"before,omitempty"`
	After   map[string]Window `json:"after,omitempty"`
}

// Tally is what a probe has done in all.
type Tally struct {
	Ledger Ledger `json:"ledger"`
	Stale  int    `json:"stale"` // reads that gave something else than was written last
	Error  string `json:"error,omitempty"`
}

// fileName is the probe's file in the volume's root directory.
func fileName(node string) string { return ".trinas-drill-" + node }
