package check

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"trinas/replica"
)

// Clocks may differ by so much. File times come from whichever node is primary; a node whose clock
// is off by a minute cannot join.
const (
	clockWarning = time.Second
	clockError   = time.Minute
)

// clockSynced asks the kernel, so it works with any time service (adjtimex(2), STA_UNSYNC).
func clockSynced() (bool, error) {
	var t unix.Timex
	if _, err := unix.Adjtimex(&t); err != nil {
		return false, err
	}
	return t.Status&unix.STA_UNSYNC == 0, nil
}

func checkClock(_ context.Context, s Subject, h Host) []Finding {
	var out []Finding
	synced, err := h.Synced()
	switch {
	case err != nil:
		out = append(out, clockCheck.warning("cannot tell whether it is synchronized: "+err.Error(), "timedatectl shows it"))
	case !synced:
		out = append(out, clockCheck.warning("nothing keeps it right", "apt install chrony; chronyc tracking shows when it is synchronized"))
	default:
		out = append(out, clockCheck.ok("is synchronized by a time service"))
	}
	if s.Probe == nil {
		return out
	}
	for _, p := range s.Probe.Peers {
		if p.Error == "" {
			out = append(out, judgeClock(p.Node, p.ClockAhead, p.RoundTrip))
		}
	}
	return out
}

func judgeClock(node string, ahead, roundTrip time.Duration) Finding {
	way := "ahead"
	if ahead < 0 {
		way = "behind"
	}
	f := clockCheck.ok("%s's is %s %s (give or take %s)", node,
		ahead.Abs().Round(100*time.Microsecond), way, (roundTrip / 2).Round(10*time.Microsecond))
	const do = "synchronize both clocks: timedatectl and chronyc tracking on both nodes show which is off"
	switch {
	case ahead.Abs() > clockError:
		f.Level, f.Text, f.Do = Error, fmt.Sprintf("%s's is %s", node, replica.ClockText(ahead)), do
	case ahead.Abs() > clockWarning:
		f.Level, f.Do = Warning, do
	}
	return f
}
