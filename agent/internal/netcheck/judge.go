package netcheck

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"trinas/agent/check"
)

// The bandwidths that the judgement tells apart, in bytes of data per second. 1 Gbit/s Ethernet
// carries about 930 Mbit/s, and busy nodes measure less.
const (
	gigabitRate = 500e6 / 8
	fastRate    = 4e9 / 8
)

const (
	nextCables = "check that the node is running, and the cables, switch ports and firewall between the nodes"
	nextMTU    = "set the same MTU on all nodes, and at least as much on the switches (ip link shows it)"
	nextSpeed  = "check the speed of the network cards and switch ports (ethtool), and repeat this while nodes and network are idle"
)

// Judged is a link with its judgement. Its JSON is an interface for programs.
type Judged struct {
	Link
	Level     check.Level `json:"level"`
	Judgement string      `json:"judgement"`
	Do        string      `json:"do,omitempty"` // the next step for the worst fault
}

// Judge says in words whether a link is fit for its purpose.
func Judge(l Link) Judged {
	j := Judged{Link: l}
	var words []string
	faults := l.faults()
	slices.SortStableFunc(faults, func(a, b check.Finding) int { return cmp.Compare(b.Level, a.Level) })
	for _, f := range faults {
		words = append(words, f.Text)
	}
	if len(faults) > 0 {
		j.Level, j.Do = faults[0].Level, faults[0].Do
	} else {
		words = append(words, l.fitness())
	}
	if l.PathMTU == 0 && !l.isDown() {
		words = append(words, "MTU not measured, because UDP gets no answer")
	}
	j.Judgement = strings.Join(words, "; ")
	return j
}

// fitness describes a link without faults.
func (l *Link) fitness() string {
	switch {
	case l.Fallback && l.isDown():
		return "down, but a witness needs no fallback link"
	case l.Fallback:
		return "works as a fallback link"
	case l.Witness:
		return "good for a witness"
	case l.BytesPerSecond >= fastRate:
		return "good, also for guests that write a lot"
	}
	return "good for ordinary guests"
}

func (l *Link) faults() (faults []check.Finding) {
	add := func(level check.Level, do, format string, args ...any) {
		faults = append(faults, check.Finding{Level: level, Text: fmt.Sprintf(format, args...), Do: do})
	}
	switch {
	case l.isDown() && l.Fallback && l.Witness && !l.InUse:
	case l.isDown():
		add(check.Warning, nextCables, "%s is unreachable at this address", l.To)
	case l.PathMTU != 0 && l.PathMTU < l.LocalMTU:
		add(check.Error, nextMTU, "packets above %d bytes are lost, and %s sends up to %d", l.PathMTU, l.From, l.LocalMTU)
	case l.State == stateLosesLarge:
		add(check.Error, nextMTU, "large packets are lost")
	case l.InUse && l.Fallback:
		add(check.Warning, nextCables, "this fallback link is in use")
	case !l.InUse && !l.Fallback:
		add(check.Warning, nextCables, "the traffic avoids this link, which is %s", l.State)
	}
	if l.Error != "" {
		add(check.Error, nextCables, "the measurement failed: %s", l.Error)
	}
	if level, do := check.JudgeRoundTrip(l.RoundTrip, l.Witness); level != check.OK {
		add(level, do, "high latency")
	}
	if l.BytesPerSecond != 0 && l.BytesPerSecond < gigabitRate {
		add(check.Warning, nextSpeed, "well below 1 Gbit/s, which slows writes and resyncs")
	}
	return faults
}
