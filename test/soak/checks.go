package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/test/lab"
	"trinas/test/soak/inside"
)

const (
	// restoredOffset is added to a guest's number when it is restored.
	restoredOffset = 9000
	// leftoverBytes is what a data directory may hold without guests, apart from its log. Half is its ballast.
	leftoverBytes = 8 << 20
	// healthLimit allows for warnings that outlast their cause.
	healthLimit = 20 * time.Minute
)

func (s *soak) guestIDs() []int { return []int{s.guests[0].id, s.guests[1].id, bulkGuest} }

// checkEverything restores the guests at both sites while they are working, cuts their power, and checks
// all three sets of disks.
func (s *soak) checkEverything(ctx context.Context) error {
	n := s.lab.Nodes[spared]
	if err := s.watch(ctx); err != nil {
		return err
	}
	earlier, now := s.ledgers(), time.Now()
	if err := s.restoreAll(ctx, now); err != nil {
		return err
	}
	if err := s.awaitVerification(ctx); err != nil {
		return err
	}
	if err := s.checkNothingKept(ctx); err != nil {
		return err
	}
	s.say("%d verifications have repaired %d ranges, and have found no other difference", s.verifier.count, s.verifier.repaired)
	s.verifier = nil
	if err := s.takeLongestWait(&s.calmWait); err != nil {
		return err
	}
	for _, g := range s.guests {
		if err := errors.Join(s.powerOff(g), deactivate(ctx, g, g.node)); err != nil {
			return err
		}
	}
	for _, set := range []struct {
		name     string
		node     *lab.Node
		offset   int
		expected []ledger
	}{
		{"the guests", n, 0, s.ledgers()},
		{"the restored point", s.office.Nodes[1], restoredOffset, earlier},
		{"the far copy", s.far, restoredOffset, earlier},
	} {
		if err := s.checkDisks(ctx, set.name, set.node, set.offset, set.expected); err != nil {
			return fmt.Errorf("%s: %w", set.name, err)
		}
	}
	if err := s.commands(ctx, s.far, []string{"mirror", "verify", "office"}); err != nil {
		return err
	}
	return s.awaitHealth(ctx)
}

func (s *soak) ledgers() []ledger {
	return []ledger{maps.Clone(s.guests[0].ledger), maps.Clone(s.guests[1].ledger)}
}

// restoreAll restores each guest from a restore point and from a far copy that are newer than after.
func (s *soak) restoreAll(ctx context.Context, after time.Time) error {
	n := s.lab.Nodes[spared]
	if err := errors.Join(s.awaitPoints(ctx, after), s.awaitCopies(ctx, after)); err != nil {
		return err
	}
	for _, id := range s.guestIDs() {
		if err := s.commands(ctx, s.far, []string{"restore", fmt.Sprint("office/", id), "--as", fmt.Sprint(id + restoredOffset), s.far.ConfigFlag()}); err != nil {
			return err
		}
		if err := s.commands(ctx, n, []string{"restore", fmt.Sprint(id), "--as", fmt.Sprint(id + restoredOffset), n.ConfigFlag()}); err != nil {
			return err
		}
	}
	return nil
}

func (s *soak) awaitPoints(ctx context.Context, after time.Time) error {
	client := control.NewClient(s.lab.Nodes[spared].Socket())
	defer client.Close()
	return s.await(ctx, "new restore points", stepLimit, func(ctx context.Context) error {
		for _, id := range s.guestIDs() {
			p, err := client.Protection(ctx, volume, fmt.Sprint(id), false)
			if err != nil {
				return err
			}
			if len(p.Volumes) != 1 || len(p.Volumes[0].Guests) != 1 || !p.Volumes[0].Guests[0].NewestPoint.After(after) {
				return fmt.Errorf("guest %d has %+v", id, p)
			}
		}
		return nil
	})
}

func (s *soak) awaitCopies(ctx context.Context, after time.Time) error {
	return s.await(ctx, "new copies at the far site", s.bulkLimit(), func(ctx context.Context) error {
		m, err := s.far.MirrorStatus(ctx)
		if err != nil {
			return err
		}
		if len(m.Guests) != len(s.guestIDs()) || slices.ContainsFunc(m.Guests, func(g control.MirroredGuest) bool { return !g.AsOf.After(after) }) {
			return fmt.Errorf("the mirror has %+v", m.Guests)
		}
		return nil
	})
}

// checkDisks boots both guests, with their numbers raised by offset, and reads the bulk data.
func (s *soak) checkDisks(ctx context.Context, name string, n *lab.Node, offset int, expected []ledger) error {
	var checkers []*guest
	for i, original := range s.guests {
		g := &guest{id: original.id + offset, role: original.role}
		if err := s.boot(ctx, g, n, inside.Check, expected[i]); err != nil {
			return err
		}
		checkers = append(checkers, g)
	}
	if err := s.checkData(ctx, n, diskPath(bulkGuest+offset, 0), s.bulk); err != nil {
		return err
	}
	for i, g := range checkers {
		err := s.await(ctx, "the checks of "+g.String(), guestLimit, func(context.Context) error {
			if !g.checked {
				return fmt.Errorf("see guest-%d.log", g.id)
			}
			return nil
		})
		if err != nil {
			return err
		}
		if err := errors.Join(s.powerOff(g), deactivate(ctx, g, n)); err != nil {
			return err
		}
		s.say("%s: %s passes its checks, with %s (required: %s)", name, g, g.ledger, expected[i])
	}
	s.say("%s: the bulk data is intact", name)
	return nil
}

// awaitHealth waits until trinas health is OK on every node. The far site is a single node, so it may
// warn of that.
func (s *soak) awaitHealth(ctx context.Context) error {
	for _, n := range s.office.Nodes {
		if err := s.awaitCommand(ctx, n, healthLimit, "health"); err != nil {
			return err
		}
	}
	err := s.await(ctx, "the far site's health", healthLimit, func(ctx context.Context) error {
		var health replica.ClusterHealth
		out, failure := s.far.CLI(ctx, "health", "--json")
		if err := json.Unmarshal(out, &health); err != nil {
			return errors.Join(failure, err)
		}
		if slices.ContainsFunc(health.Problems, func(p replica.Problem) bool { return p.Check != "no-redundancy" }) {
			return fmt.Errorf("it has the problems %+v", health.Problems)
		}
		return nil
	})
	if err == nil {
		s.say("trinas health is OK")
	}
	return err
}

// destroyEverything removes all guests, points, copies and trash, and waits for their space.
func (s *soak) destroyEverything(ctx context.Context) error {
	var originals, restored [][]string
	for _, id := range s.guestIDs() {
		originals = append(originals, []string{"image", "rm", volume, diskPath(id, 0), "--yes"})
		restored = append(restored, []string{"image", "rm", volume, diskPath(id+restoredOffset, 0), "--yes"})
	}
	emptyTrash := [][]string{{"trash", "empty", volume, "--yes"}}
	if err := s.commands(ctx, s.far, slices.Concat([][]string{{"mirror", "remove", "office", "--yes"}}, restored, emptyTrash)...); err != nil {
		return err
	}
	if err := s.commands(ctx, s.lab.Nodes[spared], slices.Concat([][]string{{"mirror", "revoke", "far", "--yes"}}, originals, restored, emptyTrash)...); err != nil {
		return err
	}
	for _, n := range s.lab.Nodes {
		var left diskUse
		err := s.await(ctx, "the space of "+n.Name, s.bulkLimit(), func(ctx context.Context) error {
			v, err := n.Volume(ctx, volume)
			if left = measureDisk(n.DataDir()); v.UsedBytes > leftoverBytes || left.unexplainedBytes(0) > leftoverBytes {
				return fmt.Errorf("the volume uses %d bytes, and the data directory has %+v", v.UsedBytes, left)
			}
			return err
		})
		if err != nil {
			return err
		}
		s.say("the space is back on %s: %d files are left, with %s of log and %s of the rest",
			n.Name, left.files, text.Bytes(uint64(left.logBytes)), text.Bytes(uint64(left.bytes-left.logBytes)))
	}
	return s.awaitHealth(ctx)
}
