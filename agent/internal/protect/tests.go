package protect

import (
	"context"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/store"
)

// The last test of each guest is a setting of its volume, so that every node knows it without asking.

const (
	testSetting = "test/" // and the guest's number; for a copy, the mirror's ID and a slash before that
	// maxTests leaves most of a volume's settings to its schedules. The oldest test gives way.
	maxTests          = 400
	maxTestErrorBytes = 120 // JSON may need six times as many
)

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
	guest, key := path.Join(test.Mirror, test.Guest), testSetting+path.Join(mirrorID, test.Guest)
	if test.Result == control.TestFailed {
		s.log.Warn("a guest has failed its restore test", "event", "test-failed", "volume", v.Name, "guest", guest, "from", test.Point, "cause", test.Error)
	} else {
		s.log.Info("a guest's restore was tested", "event", "guest-tested", "volume", v.Name, "guest", guest, "from", test.Point, "result", test.Result)
	}
	settings := s.node.Settings(v.ID)
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(settings)), func(k string) bool { return !strings.HasPrefix(k, testSetting) || k == key })
	if len(keys) >= maxTests {
		oldest := slices.MinFunc(keys, func(a, b string) int { return decodeTest(settings[a]).Time.Compare(decodeTest(settings[b]).Time) })
		if err := s.node.ChangeSetting(ctx, v.Name, oldest, ""); err != nil {
			return err
		}
	}
	if len(test.Error) > maxTestErrorBytes {
		test.Error = strings.ToValidUTF8(test.Error[:maxTestErrorBytes], "") + "..."
	}
	raw, err := json.Marshal(test.Test)
	if err != nil {
		return err
	}
	return s.node.ChangeSetting(ctx, v.Name, key, string(raw))
}

func decodeTest(setting string) (t control.Test) {
	if json.Unmarshal([]byte(setting), &t) != nil {
		return control.Test{}
	}
	return t
}

// LastTest returns the zero Test for a guest that was never tested. It never waits.
func LastTest(v store.Volume, mirrorID, guest string) control.Test {
	return decodeTest(v.Node.Settings(v.ID)[testSetting+path.Join(mirrorID, guest)])
}

// lastTestOf leaves out the test of an earlier guest with the same number.
func (v guestVolume) lastTestOf(g holder) control.Test {
	test := LastTest(v.Volume, "", g.ID)
	if m := pointName.FindStringSubmatch(test.Point); m == nil || m[2] != g.tag {
		return control.Test{}
	}
	return test
}
