package mirror

import (
	"cmp"
	"fmt"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/problem"
	"trinas/replica"
)

// Problems returns the reasons for trinas health that lie in the mirrors and offers of the volumes that
// this node leads, and in its listener. It never waits.
func (s *Service) Problems() []replica.Problem {
	var all []replica.Problem
	led := s.Led()
	for _, m := range led.Mirrors {
		l := problems{object: replica.ProblemObject{Mirror: m.Name}}
		l.addMirror(m)
		all = append(all, l.found...)
	}
	for _, p := range s.currentPullers() {
		all = append(all, p.limitProblems()...)
	}
	for _, o := range led.Offers {
		l := problems{object: replica.ProblemObject{Volume: o.Volume, Mirror: o.ID}}
		l.addOffer(o, s.Node.WallClock())
		all = append(all, l.found...)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l := problems{object: replica.ProblemObject{Nodes: s.Node.Name()}}
	if s.listenError != nil {
		l.add(problem.MirrorListen, fmt.Sprintf("%s cannot listen for mirrors: %v", s.Node.Name(), s.listenError), "free that port, or change mirror.listen in trinas.toml")
	}
	return append(all, l.found...)
}

// problems collects the problems of one object.
type problems struct {
	object replica.ProblemObject
	found  []replica.Problem
}

func (l *problems) add(kind problem.Kind, text, next string) {
	l.found = append(l.found, kind.Problem(l.object, next, "%s", text))
}

// addGuests adds a problem unless it has no guests.
func (l *problems) addGuests(kind problem.Kind, text string, ids []string, next string) {
	if len(ids) > 0 {
		l.found = append(l.found, problem.OfGuests(ids, kind.Problem(l.object, next, "%s: %s", text, problem.NameGuests(ids))))
	}
}

func (l *problems) addMirror(m control.Mirror) {
	ids, cause := inState(m.Guests, control.GuestOverdue)
	l.addGuests(problem.CopyOverdue, fmt.Sprintf("mirror %s: the copies of guests are overdue", m.Name), ids,
		cmp.Or(m.Error, cause, "see trinas mirror status: the link or the rate may be too slow for their changes"))
	ids, cause = inState(m.Guests, control.GuestUnprotected)
	l.addGuests(problem.GuestNotMirrored, fmt.Sprintf("mirror %s: guests get no copies", m.Name), ids,
		fmt.Sprintf("at the source, %s; or give it up with trinas mirror remove %s --guest NUMBER", cause, m.Name))
	ids, _ = guestsWith(m.Guests, func(g control.MirroredGuest) (bool, string) { return g.Differs, "" })
	l.addGuests(problem.CopyDiffers, fmt.Sprintf("mirror %s: the copies of guests differ from their source", m.Name), ids,
		"the next copy corrects that; run trinas verify VOLUME at both sites")
	ids, cause = withBadBlocks(m.Guests)
	l.addGuests(problem.CopyBadBlocks, fmt.Sprintf("mirror %s: the newest copies of guests lack blocks that the source cannot read", m.Name), ids,
		cause+"; see trinas health at the source: once the blocks are restored or overwritten there, the next copy has them")
	ids, cause = guestsWith(m.Guests, func(g control.MirroredGuest) (bool, string) { return g.Unstartable != "", g.Unstartable })
	l.addGuests(problem.CopyUnstartable, fmt.Sprintf("mirror %s: guests would not start at this site", m.Name), ids, cause)
	ids, cause = withTestResult(m.Guests, control.TestFailed)
	l.addGuests(problem.TestFailed, fmt.Sprintf("mirror %s: guests have failed their restore tests", m.Name), ids,
		fmt.Sprintf("%s; repair that, and repeat trinas points test %s/NUMBER", cause, m.Name))
	ids, cause = withTestResult(m.Guests, control.TestUntested)
	l.addGuests(problem.GuestUntested, fmt.Sprintf("mirror %s: the restores of guests could not be tested", m.Name), ids,
		fmt.Sprintf("%s; then repeat trinas points test %s/NUMBER", cause, m.Name))
	if m.Paused {
		l.add(problem.MirrorPaused, fmt.Sprintf("mirror %s is paused", m.Name), fmt.Sprintf("trinas mirror set %s --resume", m.Name))
	}
	if m.ClockAheadSec != 0 {
		l.add(problem.ClockOff, fmt.Sprintf("the clock of the source of mirror %s differs from this site's: it is %s", m.Name, replica.ClockText(time.Duration(m.ClockAheadSec)*time.Second)),
			"set up time synchronization at both sites")
	}
}

func withTestResult(guests []control.MirroredGuest, result string) (ids []string, cause string) {
	return guestsWith(guests, func(g control.MirroredGuest) (bool, string) {
		return g.LastTest.Result == result && g.State != control.GuestRemoved && g.State != control.GuestTakenOver, g.LastTest.Error
	})
}

func (l *problems) addOffer(o control.Offer, now time.Time) {
	ids, cause := inState(o.Guests, control.GuestOverdue)
	if now.Sub(o.LastContact).Abs() > overdueGrace {
		cause = fmt.Sprintf("%s is silent: check it and the link, or run trinas mirror revoke %s", o.Name, o.ID)
	}
	l.addGuests(problem.CopyOverdue, fmt.Sprintf("volume %s: the copies of guests at %s are overdue", o.Volume, o.Name), ids, cmp.Or(cause, "see trinas mirror status there"))
	ids, cause = inState(o.Guests, control.GuestUnprotected)
	l.addGuests(problem.GuestNotMirrored, fmt.Sprintf("volume %s: guests get no copies at %s", o.Volume, o.Name), ids,
		cause+"; or give it up there with trinas mirror remove MIRROR --guest NUMBER")
	ids, cause = withBadBlocks(o.Guests)
	l.addGuests(problem.CopyBadBlocks, fmt.Sprintf("volume %s: the copies of guests at %s lack blocks that are bad here", o.Volume, o.Name), ids,
		cause+"; trinas mirror status there lists them: once they are restored or overwritten here, the next copy has them")
	if ids, _ = inState(o.Guests, control.GuestPaused); len(ids) > 0 {
		l.add(problem.MirrorPaused, fmt.Sprintf("volume %s: its mirror at %s is paused", o.Volume, o.Name), "see trinas mirror status there")
	}
}

// guestsWith returns the guests that have a fault, and the first cause that is known.
func guestsWith(guests []control.MirroredGuest, fault func(control.MirroredGuest) (has bool, cause string)) (ids []string, first string) {
	for _, g := range guests {
		has, cause := fault(g)
		if has {
			ids = append(ids, g.Guest)
		}
		if has && cause != "" {
			first = cmp.Or(first, "guest "+g.Guest+": "+cause)
		}
	}
	return ids, first
}

// withBadBlocks leaves out the guests that get no further copies, because nothing would end their problem.
func withBadBlocks(guests []control.MirroredGuest) (ids []string, cause string) {
	return guestsWith(guests, func(g control.MirroredGuest) (bool, string) {
		if g.BadBlocks == nil || g.State == control.GuestRemoved || g.State == control.GuestTakenOver {
			return false, ""
		}
		return true, g.BadBlocks.String()
	})
}

func inState(guests []control.MirroredGuest, state string) (ids []string, cause string) {
	return guestsWith(guests, func(g control.MirroredGuest) (bool, string) { return g.State == state, g.Error })
}
