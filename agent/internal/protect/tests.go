package protect

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/ha"
	"trinas/agent/internal/problem"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/cluster"
)

// The last test of each guest is a setting of its volume, so that every node knows it without asking.

const (
	// maxTests leaves most of a volume's settings to its schedules. The oldest test gives way.
	maxTests          = 400
	maxTestErrorBytes = 120
	maxTestErrorJSON  = 500 // so that two tests fit into a setting
)

// storedTest is the value of such a setting. Release 0.4.0 shows any result that it does not know as a
// success. So the last verdict stays in its place, and a later attempt without one is stored beside it.
type storedTest struct {
	control.Test
	Untested control.Test `json:"untested,omitzero"`
}

// with returns the record after a test. Only another verdict ends the warning about a failure.
func (s storedTest) with(test control.Test) storedTest {
	switch {
	case test.Result != control.TestUntested:
		return storedTest{Test: test}
	case tagIn(s.Point) != tagIn(test.Point): // the verdict is about an earlier guest
		return storedTest{Untested: test}
	case s.Result != control.TestFailed:
		s.Untested = test
	}
	return s
}

// tagIn returns the tag in the ID of a point. A mirror's copy has none.
func tagIn(point string) string {
	if m := pointName.FindStringSubmatch(point); m != nil {
		return m[2]
	}
	return ""
}

// RecordTest implements control.PointReader.
func (s *Service) RecordTest(ctx context.Context, test control.TestedGuest) error {
	v, err := s.open(ctx, test.Volume)
	if err != nil {
		return err
	}
	return s.StoreTest(ctx, v.Volume, "", test)
}

// StoreTest is RecordTest, also for the copy in the mirror with an ID.
func (s *Service) StoreTest(ctx context.Context, v store.Volume, mirrorID string, test control.TestedGuest) error {
	if err := CheckGuest(test.Guest, false); err != nil {
		return err
	}
	guest, key := path.Join(test.Mirror, test.Guest), cluster.TestPrefix+path.Join(mirrorID, test.Guest)
	switch test.Result {
	case control.TestFailed:
		s.log.Warn("a guest has failed its restore test", "event", "test-failed", "volume", v.Name, "guest", guest, "from", test.Point, "cause", test.Error)
	case control.TestUntested:
		s.log.Warn("a guest's restore could not be tested", "event", "guest-untested", "volume", v.Name, "guest", guest, "from", test.Point, "cause", test.Error)
	default:
		s.log.Info("a guest's restore was tested", "event", "guest-tested", "volume", v.Name, "guest", guest, "from", test.Point, "result", test.Result)
	}
	settings := s.node.Settings(v.ID)
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(settings)), func(k string) bool { return !strings.HasPrefix(k, cluster.TestPrefix) || k == key })
	if len(keys) >= maxTests {
		oldest := slices.MinFunc(keys, func(a, b string) int { return decodeTest(settings[a]).Time.Compare(decodeTest(settings[b]).Time) })
		if err := s.node.ChangeSetting(ctx, v.Name, oldest, ""); err != nil {
			return err
		}
	}
	test.Error = shortened(test.Error)
	raw, err := json.Marshal(decodeStoredTest(settings[key]).with(test.Test))
	if err != nil {
		return err
	}
	return s.node.ChangeSetting(ctx, v.Name, key, string(raw))
}

func shortened(cause string) string {
	for limit := maxTestErrorBytes; ; limit /= 2 {
		if len(cause) > limit {
			cause = strings.ToValidUTF8(cause[:limit], "") + "..."
		}
		if raw, _ := json.Marshal(cause); len(raw) <= maxTestErrorJSON {
			return cause
		}
	}
}

func decodeStoredTest(value string) (s storedTest) {
	if json.Unmarshal([]byte(value), &s) != nil {
		return storedTest{}
	}
	return s
}

// decodeTest returns the last test of a setting.
func decodeTest(value string) control.Test {
	s := decodeStoredTest(value)
	if s.Untested.Result != "" {
		return s.Untested
	}
	return s.Test
}

// LastTest returns the zero Test for a guest that was never tested. It never waits.
func LastTest(v store.Volume, mirrorID, guest string) control.Test {
	return decodeTest(v.Node.Settings(v.ID)[cluster.TestPrefix+path.Join(mirrorID, guest)])
}

// lastTestOf leaves out the test of an earlier guest with the same number.
func (v guestVolume) lastTestOf(g holder) control.Test {
	test := LastTest(v.Volume, "", g.ID)
	if m := pointName.FindStringSubmatch(test.Point); m == nil || m[2] != g.tag {
		return control.Test{}
	}
	return test
}

// watchTestCopy reads the note about this node's test copy. While it cannot be read, the last one stays.
func (s *Service) watchTestCopy() {
	if s.proxmox == "" {
		return
	}
	if note, err := s.proxmox.TestCopy(cmp.Or(ha.LocalNode(s.proxmox, s.node.Name()), s.node.Name())); err == nil {
		s.testCopy.Store(&note)
	}
}

// testCopyProblems reports a copy that its test has not removed. Only root can remove it.
func testCopyProblems(node string, note *pve.TestCopy, now time.Time) []replica.Problem {
	if note == nil || note.VMID == 0 || note.Error == "" && now.Before(note.Due) {
		return nil
	}
	next := fmt.Sprintf("run trinas points test --clean on %s, as trinas-test-clean.timer does", node)
	if note.Error != "" {
		next = note.Error + "; then " + next
	}
	return []replica.Problem{problem.OfGuests([]string{strconv.Itoa(note.VMID)}, problem.TestCopyLeft.Problem(replica.ProblemObject{Nodes: node}, next,
		"node %s: a restore test has left its copy behind: %d", node, note.VMID))}
}
