package main

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"trinas/test/e2e/ask"
	"trinas/test/lab/records"
	"trinas/test/lab/vm"
)

// enough is how many records show that the guest is at work.
const enough = 100

// downtimeGoal is for what QEMU reports of a move.
const downtimeGoal = 300 * time.Millisecond

// play is the whole scenario.
func (s *scenario) play() error {
	n1, n2 := s.nodes[0], s.nodes[1]
	host := n1.host()
	if err := host.MakeDirs(s.ctx, "/"+s.volume, "images", "100"); err != nil {
		return err
	}
	if _, err := host.Output(s.ctx, "qemu-img", "create", "-q", "-f", "raw", s.url(n1), strconv.Itoa(records.DiskBytes)); err != nil {
		return err
	}
	if err := s.activate(n1); err != nil {
		return err
	}
	first, err := s.boot(n1, 1)
	if err != nil {
		return err
	}
	checks.Report("the guest writes on n1", s.goesOn(first))
	if err := s.travel(first); err != nil {
		return err
	}
	if err := s.snapshots(first); err != nil {
		return err
	}
	told, err := s.freeze(first)
	if err != nil {
		return err
	}
	second, err := s.takeOver(n2, told)
	if err != nil {
		return err
	}
	if err := s.bringBack(first, second.Said().Found); err != nil {
		return err
	}
	checks.Report("the new guest goes on", s.goesOn(second))
	second.Machine().Kill()
	first.Machine().Kill()
	checks.Report("the guest on n2 has ended", s.deactivate(n2))
	end := second.Said()
	checks.Report("the new guest had no errors", end.Fault())
	if err := s.compare(told, end); err != nil {
		return err
	}
	return s.rollback(s.nodes[2])
}

// boot starts an incarnation and waits until it has looked at its disk.
func (s *scenario) boot(n *node, run int) (*records.Incarnation, error) {
	m, err := s.start(n, fmt.Sprintf("run%d", run), run, "")
	if err != nil {
		return nil, err
	}
	i := &records.Incarnation{Run: run, Machines: []*vm.Machine{m}}
	return i, ask.Await(s.ctx, waitTimeout, fmt.Sprintf("the guest of run %d to boot", run), func() (bool, error) {
		said := i.Said()
		select {
		case <-m.Ended():
			return false, fmt.Errorf("it has ended: %s", said.Broken)
		default:
		}
		return said.Started || said.Broken != "", nil
	})
}

// goesOn waits for more records, and for no errors.
func (s *scenario) goesOn(i *records.Incarnation) error {
	before := i.Said().Written
	return ask.Await(s.ctx, waitTimeout, "more records", func() (bool, error) {
		now := i.Said()
		return now.Written >= before+enough, now.Fault()
	})
}

// travel moves the guest through all nodes and back to the first.
func (s *scenario) travel(guest *records.Incarnation) error {
	var moves []move
	for i, from := range s.nodes {
		to := s.nodes[(i+1)%len(s.nodes)]
		name := from.Name + " to " + to.Name
		m, err := s.move(guest, from, to)
		if checks.Report(name+": moved", err) != nil {
			return fmt.Errorf("the guest is stuck on %s", from.Name)
		}
		checks.Report(name+": writes on", s.goesOn(guest))
		m.gap = guest.Said().Longest
		var slow error
		if m.Downtime >= downtimeGoal {
			slow = fmt.Errorf("QEMU reports %v", m.Downtime)
		}
		checks.Report(name+": downtime under "+downtimeGoal.String(), slow)
		moves = append(moves, m)
	}
	said := guest.Said()
	checks.Report("no record was lost by moving", said.Fault())
	printTable(moves)
	return nil
}

// move moves the guest live, as Proxmox does: the disk is activated where it goes to while it is active where
// it is.
func (s *scenario) move(guest *records.Incarnation, from, to *node) (move, error) {
	if err := s.activate(to); err != nil {
		return move{}, err
	}
	uri := "tcp:" + to.Address + ":" + migratePort
	target, err := s.start(to, from.Name+"-"+to.Name, guest.Run, uri)
	if err != nil {
		return move{}, err
	}
	source := guest.Machine()
	guest.Since = guest.Said().Last
	result, err := source.Migrate(s.ctx, target, uri)
	if err != nil {
		return move{}, err
	}
	guest.Machines = append(guest.Machines, target)
	source.Kill()
	return move{Migration: result}, s.deactivate(from)
}

// freeze pulls the cable of n1, where the guest is, and stops the guest's process. It returns what the
// guest has said until then.
func (s *scenario) freeze(guest *records.Incarnation) (records.Said, error) {
	if _, err := s.runner.Ask("primary", "n1"); err != nil {
		return records.Said{}, err
	}
	if _, err := s.runner.Ask("cut", "n1"); checks.Report("n1 is cut off", err) != nil {
		return records.Said{}, err
	}
	// A node that is cut off acknowledges nothing: the guest falls silent with a write under way.
	err := ask.Await(s.ctx, waitTimeout, "the guest to fall silent", func() (bool, error) {
		now := guest.Said()
		return time.Since(now.At) > time.Second, now.Fault()
	})
	checks.Report("its guest waits, and has no error", err)
	return guest.Said(), guest.Machine().Freeze()
}

// takeOver starts the guest anew, on n, as Proxmox HA does when it has declared the other node dead.
func (s *scenario) takeOver(n *node, old records.Said) (*records.Incarnation, error) {
	err := ask.Await(s.ctx, waitTimeout, "n1 to be shut out", func() (bool, error) {
		if err := s.activate(n); err != nil {
			return false, err
		}
		images, err := s.images(n)
		return len(images) == 1 && slices.Contains(images[0].Barred, "n1"), err
	})
	if err != nil {
		return nil, err
	}
	guest, err := s.boot(n, 2)
	if err != nil {
		return nil, err
	}
	found := guest.Said()
	err = found.Fault()
	if err == nil && found.Found < old.Last {
		err = fmt.Errorf("%d records of %d", found.Found, old.Last)
	}
	checks.Report("started on n2: every acknowledged record is there", err)
	fmt.Printf("= records acknowledged before n1 was cut off: %d; there on n2: %d\n", old.Last, found.Found)
	checks.Report("the new guest writes on n2", s.goesOn(guest))
	return guest, nil
}

// bringBack puts n1's cable back and lets the old guest go on. Of the write that was under way it may be told
// that it is done, if it was before the new guest has looked at the disk, at its first known records.
func (s *scenario) bringBack(old *records.Incarnation, known uint64) error {
	before, err := s.timesFenced()
	if err != nil {
		return err
	}
	if _, err := s.runner.Ask("heal", "n1"); checks.Report("n1 is back", err) != nil {
		return err
	}
	if err := old.Machine().Thaw(); err != nil {
		return err
	}
	err = ask.Await(s.ctx, waitTimeout, "the old guest to be refused", func() (bool, error) { return len(old.Said().Refused) >= 3, nil })
	if after := old.Said(); err == nil && after.Last > known {
		err = fmt.Errorf("it was told that record %d is written", after.Last)
	}
	checks.Report("the old guest is refused, again and again", err)
	after, err := s.timesFenced()
	if err == nil && after != before+1 {
		err = fmt.Errorf("%d events image-fenced, and %d before", after, before)
	}
	checks.Report("n1 has said so once", err)
	return nil
}

// timesFenced is how often n1's agent has said that an image is fenced, in other scenarios too.
func (s *scenario) timesFenced() (int, error) {
	times, err := s.runner.Ask("logged", "n1", "image-fenced")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(times)
}
