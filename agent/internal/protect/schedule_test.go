package protect

import (
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
)

// Goal: after months of hourly points, the kept ones are those that the rules ask for. A pause or a
// jump of the clock expires only the points that a single new one pushes out.
func TestSchedule_Retention(t *testing.T) {
	s, err := parseSchedule("keep-daily=3, hourly=4,yearly=1,weekly=2,monthly=1", 0)
	if err != nil || s.every != time.Hour || s.keep() != "hourly=4,daily=3,weekly=2,monthly=1,yearly=1" {
		t.Fatalf("%+v, %v", s, err)
	}
	var kept []time.Time
	take := func(at time.Time) {
		kept = append(kept, at)
		for _, i := range slices.Backward(s.expired(kept, true)) {
			kept = slices.Delete(kept, i, i+1)
		}
	}
	end := time.Date(2026, 12, 24, 9, 0, 0, 0, time.UTC) // a Thursday
	for at := end.Add(-400 * day); !at.After(end); at = at.Add(time.Hour) {
		take(at)
	}
	var got []string
	for _, at := range kept {
		got = append(got, at.Format("Jan 2 15"))
	}
	if want := "Dec 28 23|Nov 29 23|Dec 13 23|Dec 20 23|Dec 21 23|Dec 22 23|Dec 23 23|Dec 24 06|Dec 24 07|Dec 24 08|Dec 24 09"; strings.Join(got, "|") != want {
		t.Errorf("kept %q", got)
	}
	for _, jump := range []time.Duration{3650 * day, -3650 * day} {
		before := len(kept)
		if take(end.Add(jump)); len(kept) < before-1 || !kept[len(kept)-1].Equal(end.Add(jump)) {
			t.Errorf("after a jump by %s: %v", jump, kept)
		}
	}
}

// Goal: a clock that is wrong for a while, in either direction, costs none of the points that the
// right clock would have kept from before that time.
func TestSchedule_WrongClock(t *testing.T) {
	s, _ := parseSchedule("hourly=6,daily=7,weekly=3,monthly=2", 0)
	take := func(kept []time.Time, at time.Time, steady bool) []time.Time {
		kept = append(slices.Clone(kept), at)
		for _, i := range slices.Backward(s.expired(kept, steady)) {
			kept = slices.Delete(kept, i, i+1)
		}
		return kept
	}
	var before []time.Time
	now := time.Date(2026, 12, 24, 9, 0, 0, 0, time.UTC)
	for at := now.Add(-120 * day); !at.After(now); at = at.Add(time.Hour) {
		before = take(before, at, true)
	}
	for _, jump := range []time.Duration{365 * day, -365 * day, 3 * day, -3 * day} {
		right, wrong := before, take(take(before, now.Add(jump), false), now.Add(time.Minute), false)
		for at := now.Add(time.Hour); at.Before(now.Add(2 * day)); at = at.Add(time.Hour) {
			right, wrong = take(right, at, true), take(wrong, at, true)
			for _, p := range right {
				if p.Before(now) && !slices.Contains(wrong, p) {
					t.Fatalf("after a jump by %s the point of %s is missing at %s: %v", jump, p, at, wrong)
				}
			}
		}
	}
}

func TestSettingsFor_Refusals(t *testing.T) {
	for words, req := range map[string]control.ProtectRequest{
		`"keep-all=1"`: {Keep: "keep-all=1"}, `"daily=0"`: {Keep: "daily=0"}, `"daily=2"`: {Keep: "daily=1,daily=2"}, `""`: {Keep: "daily=1,"},
		"more than 40": {Keep: "hourly=24,daily=9223372036854775807"}, "1m to 31d": {Keep: "last=1", EverySec: 5},
		"add --keep": {EverySec: 60}, "add --guest": {Inherit: true}, "exclude each other": {Keep: "last=1", Off: true},
		"not a guest's number": {Guest: "../1", Off: true}, "delete or pause": {WhenFull: "x"}, "whole volume": {Guest: "100", WhenFull: "pause"},
	} {
		if _, err := settingsFor(req); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%+v: %v, want %s", req, err, words)
		}
	}
}

// Goal: one point with far more writes than usual is a surge, and a guest that always writes much has
// none.
func TestFindSurge(t *testing.T) {
	s := &schedule{every: time.Hour}
	points := func(writtenGiB ...uint64) (list []point) {
		for i, w := range writtenGiB {
			at := time.Now().Add(time.Duration(i-len(writtenGiB)) * time.Hour)
			list = append(list, point{Time: at, DataBytes: 20 << 30, WrittenBytes: w << 30})
		}
		return list
	}
	if p := points(20, 1, 0, 15, 1); !findSurge(p, s, time.Now()).Equal(p[3].Time) {
		t.Error("15 of 20 GiB in one hour are no surge")
	}
	for _, p := range [][]point{points(20, 1, 0, 5), points(20, 15, 14, 16), slices.Delete(points(20, 1, 1, 1, 15), 3, 4), points(20)} {
		if !findSurge(p, s, time.Now()).IsZero() {
			t.Errorf("a surge in %+v", p)
		}
	}
}
