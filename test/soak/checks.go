package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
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
	// leftoverBytes is what each disk may hold without guests, apart from the log. Half is its ballast.
	leftoverBytes = 8 << 20
	// healthLimit allows for warnings that outlast their cause.
	healthLimit = 20 * time.Minute
)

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
	for _, v := range s.verifiers {
		if err := s.checkNothingKept(ctx, v.volume); err != nil {
			return err
		}
		s.say("%d verifications of %s have repaired %d ranges, and have found no other difference", v.count, v.volume, v.repaired)
	}
	s.verifiers = nil
	if err := s.takeCalmWait(); err != nil {
		return err
	}
	for _, g := range s.guests {
		if err := errors.Join(s.powerOff(g), s.deactivate(ctx, g, g.node)); err != nil {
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
	for _, id := range guestIDs {
		if err := s.commands(ctx, s.far, []string{"restore", fmt.Sprint("office/", id), "--as", fmt.Sprint(id + restoredOffset), s.far.ConfigFlag()}); err != nil {
			return err
		}
		if err := s.commands(ctx, n, []string{"restore", fmt.Sprint(id), "--as", fmt.Sprint(id + restoredOffset), n.ConfigFlag()}); err != nil {
			return err
		}
		if err := s.configureGuest(id + restoredOffset); err != nil {
			return err
		}
	}
	return nil
}

func (s *soak) awaitPoints(ctx context.Context, after time.Time) error {
	client := control.NewClient(s.lab.Nodes[spared].Socket())
	defer client.Close()
	return s.await(ctx, "new restore points", stepLimit, func(ctx context.Context) error {
		for _, id := range guestIDs {
			p, err := client.Protection(ctx, fastVolume, fmt.Sprint(id), false)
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
		if len(m.Guests) != len(guestIDs) || slices.ContainsFunc(m.Guests, func(g control.MirroredGuest) bool { return !g.AsOf.After(after) }) {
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
	if err := s.checkData(ctx, n, s.images(n, bulkGuest+offset)[bulkDisk], s.bulk); err != nil {
		return err
	}
	for i, g := range checkers {
		if err := s.finish(ctx, g, "the checks"); err != nil {
			return err
		}
		s.say("%s: %s passes its checks, with %s (required: %s)", name, g, g.ledger, expected[i])
	}
	s.say("%s: the bulk data is intact", name)
	return nil
}

// awaitHealth waits until trinas health has no problem but those that the run explains: the far site is a single
// node, and the office remembers its bad sectors.
func (s *soak) awaitHealth(ctx context.Context) error {
	for _, n := range s.lab.Nodes {
		expected := "no-redundancy"
		if n != s.far {
			expected = "disk-errors"
		}
		err := s.await(ctx, "the health of "+n.Name, healthLimit, func(ctx context.Context) error {
			var health replica.ClusterHealth
			out, failure := n.CLI(ctx, "health", "--json")
			if err := json.Unmarshal(out, &health); err != nil {
				return errors.Join(failure, err)
			}
			if slices.ContainsFunc(health.Problems, func(p replica.Problem) bool { return p.Check != expected }) {
				return fmt.Errorf("it has the problems %+v", health.Problems)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	s.say("trinas health has no unexpected problem")
	return nil
}

// destroyEverything removes all guests, points, copies and trash, and waits for their space.
func (s *soak) destroyEverything(ctx context.Context) error {
	n := s.lab.Nodes[spared]
	if err := errors.Join(s.commands(ctx, s.far, []string{"mirror", "remove", "office", "--yes"}),
		s.commands(ctx, n, []string{"mirror", "revoke", "far", "--yes"})); err != nil {
		return err
	}
	for _, id := range guestIDs {
		if err := errors.Join(s.destroyGuest(ctx, id+restoredOffset, s.far), s.destroyGuest(ctx, id, s.office.Nodes...),
			s.destroyGuest(ctx, id+restoredOffset, s.office.Nodes...)); err != nil {
			return err
		}
	}
	empty := func(volume string) []string { return []string{"trash", "empty", volume, "--yes"} }
	if err := errors.Join(s.commands(ctx, s.far, empty(fastVolume)), s.commands(ctx, n, empty(fastVolume), empty(slowVolume))); err != nil {
		return err
	}
	for _, n := range s.lab.Nodes {
		var left diskUse
		err := s.await(ctx, "the space of "+n.Name, s.bulkLimit(), func(ctx context.Context) error {
			st, err := n.Status(ctx)
			if err != nil {
				return err
			}
			left = measureDisks(n)
			return checkEmptied(st.Volumes, st.Log.Bytes, left, len(s.disks[n]))
		})
		if err != nil {
			return err
		}
		s.say("the space is back on %s: %d files are left, with %s of log and %s of the rest",
			n.Name, left.files, text.Bytes(uint64(left.logBytes)), text.Bytes(uint64(left.bytes-left.logBytes)))
	}
	return s.awaitHealth(ctx)
}

// checkEmptied fails if a node without guests still holds data, or has more log in use than its limit.
func checkEmptied(volumes []replica.VolumeStatus, logInUseBytes int64, left diskUse, disks int) error {
	for _, v := range volumes {
		if v.UsedBytes > leftoverBytes {
			return fmt.Errorf("volume %s still uses %d bytes", v.Name, v.UsedBytes)
		}
	}
	if logInUseBytes > logLimitBytes {
		return fmt.Errorf("its log has %d bytes in use, and a limit of %d", logInUseBytes, logLimitBytes)
	}
	if left.unexplainedBytes(0) > float64(disks*leftoverBytes) {
		return fmt.Errorf("its disks have %+v, and the log's files may take %d bytes", left, logAllowanceBytes)
	}
	return nil
}

// destroyGuest removes a guest's configuration from all nodes of its site, and then its disks.
func (s *soak) destroyGuest(ctx context.Context, id int, site ...*lab.Node) (err error) {
	for _, n := range site {
		err = errors.Join(err, os.Remove(n.GuestFile(fmt.Sprint(id))))
	}
	for _, m := range s.images(site[0], id) {
		err = errors.Join(err, s.commands(ctx, site[0], []string{"image", "rm", m.volume, m.path, "--yes"}))
	}
	return err
}
