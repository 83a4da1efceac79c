package status

import (
	"strconv"
	"testing"
	"time"

	"trinas/replica/cluster"
)

// Goal: the record of 300 guests fits into a setting, and is shown for a day. A later deletion is a new problem.
func TestReleased_Series(t *testing.T) {
	const began = 1_800_000_000
	var r Released
	for i := range 300 {
		at := int64(began + i)
		r = r.Plus(Released{First: at, Last: at, Newest: at, Points: 1, Guests: []string{strconv.Itoa(999_999_000 + i)}})
	}
	if r.First != began || r.Points != 300 || !r.MoreGuests || len(cluster.ReleasedSetting+r.Encode()) > cluster.MaxSettingBytes {
		t.Errorf("the record is %s", r.Encode())
	}
	v := &cluster.Volume{Name: "v", Settings: map[string]string{cluster.ReleasedSetting: r.Encode()}}
	for after, want := range map[time.Duration]int{23 * time.Hour: 1, 25 * time.Hour: 0} {
		var l Problems
		if l.addReleased(v, time.Unix(began, 0).Add(after)); len(l) != want {
			t.Errorf("after %s: %+v", after, l)
		}
	}
	later := Released{First: began + 25*3600, Last: began + 25*3600, Trash: 1}
	if got := r.Plus(later).Encode(); got != later.Encode() {
		t.Errorf("a day later, the record is %s", got)
	}
}
