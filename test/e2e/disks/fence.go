package main

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"trinas/test/e2e/ask"
)

// fence cuts the guest's node off and starts it on another one.
func (s *scenario) fence(old *guest, n *node) error {
	if _, err := s.runner.Ask("primary", "n1"); err != nil {
		return err
	}
	if _, err := s.runner.Ask("cut", "n1"); err != nil {
		return err
	}
	err := ask.Await(s.ctx, waitTimeout, "the guest to fall silent", func() (bool, error) {
		err := old.fault()
		return time.Since(slices.MaxFunc(old.at[:workers], time.Time.Compare)) > 2*time.Second, err
	})
	if checks.Report("cut off: the guest waits, and has no error", err) != nil {
		return err
	}
	if err := old.machine.Freeze(); err != nil { // in the midst of its requests
		return err
	}
	err = ask.Await(s.ctx, waitTimeout, "n1 to be shut out", func() (bool, error) {
		if err := s.activate(n, "work"); err != nil {
			return false, err
		}
		images, err := n.agent.Images(s.ctx, s.volume, "")
		for _, i := range images {
			if string(i.Path) == path("work") {
				return slices.Contains(i.Barred, "n1"), err
			}
		}
		return false, err
	})
	if err != nil {
		return err
	}
	copied, err := s.copy(n, "work")
	if err != nil {
		return err
	}
	if checks.Report("the disk has what the cut-off guest was told", old.compare(copied)) != nil {
		return errors.New("the rest makes no sense then")
	}
	young, err := s.boot(n, options{}, copied, "work")
	if checks.Report("the guest starts on "+n.Name, err) != nil {
		return err
	}
	before, err := s.timesFenced()
	if err != nil {
		return err
	}
	if _, err := s.runner.Ask("heal", "n1"); err != nil {
		return err
	}
	if err := old.machine.Thaw(); err != nil {
		return err
	}
	err = ask.Await(s.ctx, waitTimeout, "the old guest to be refused", func() (bool, error) { old.listen(); return old.refused >= 3*workers, nil })
	checks.Report("n1 is back: the old guest is refused, again and again", err)
	after, err := s.timesFenced()
	if err == nil && after != before+1 {
		err = fmt.Errorf("%d events image-fenced, and %d before", after, before)
	}
	checks.Report("n1 has said so once", err)
	checks.Report("the new one goes on", young.goesOn())
	checks.Report("the disk is the new guest's alone", young.paused(func() error { return young.same("work") }))
	old.machine.Kill()
	return young.end()
}

// timesFenced returns how often n1's agent has said that an image is fenced, in other scenarios too.
func (s *scenario) timesFenced() (int, error) {
	times, err := s.runner.Ask("logged", "n1", "image-fenced")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(times)
}
