package when

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // a minimal system has no zones

	"trinas/test/seeds"
)

// noon is a winter's day in a zone with daylight saving time.
func noon(t testing.TB) time.Time {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return time.Date(2026, 12, 26, 12, 0, 0, 0, berlin)
}

func TestParse(t *testing.T) {
	const day, minute = 24*time.Hour - time.Second, 59 * time.Second
	for s, want := range map[string]struct {
		first  string // in UTC
		length time.Duration
	}{
		"now":                             {"2026-12-26 11:00:00", 0},
		"2h":                              {"2026-12-26 09:00:00", 0},
		" 2h  ago":                        {"2026-12-26 09:00:00", 0},
		"2 Hours ago":                     {"2026-12-26 09:00:00", 0},
		"1 day 30 min ago":                {"2026-12-25 10:30:00", 0},
		"9:05":                            {"2026-12-26 08:05:00", minute},
		"today 09:05:07":                  {"2026-12-26 08:05:07", 0},
		"Yesterday 14:00":                 {"2026-12-25 13:00:00", minute},
		"yesterday":                       {"2026-12-24 23:00:00", day},
		"2026-12-24":                      {"2026-12-23 23:00:00", day},
		"2026-12-24\u00a009:00":           {"2026-12-24 08:00:00", minute},
		"2026-12-24T09:00Z":               {"2026-12-24 09:00:00", minute},
		"2026-12-24 09:00 UTC":            {"2026-12-24 09:00:00", minute},
		"2026-12-24 09:00:05 -0530":       {"2026-12-24 14:30:05", 0},
		"2026-12-24 09:00:05.250+02:00":   {"2026-12-24 07:00:05", 0},
		"Thu 2026-12-24 09:00:05 CET":     {"2026-12-24 08:00:05", 0},
		"2026-07-01 09:00:05 CEST":        {"2026-07-01 07:00:05", 0},
		"2026-12-24 09:00 Asia/Tokyo":     {"2026-12-24 00:00:00", minute},
		"Thu, 24 Dec 2026 09:00:05 +0100": {"2026-12-24 08:00:05", 0},
		// Daylight saving time ends: the day has 25 hours, and 02:30 comes twice.
		"2026-10-25":       {"2026-10-24 22:00:00", day + time.Hour},
		"2026-10-25 02:30": {"2026-10-25 00:30:00", minute},
		"2026-10-25 03:30": {"2026-10-25 02:30:00", minute},
	} {
		got, err := Parse(s, noon(t))
		if err != nil || got.First.UTC().Format(time.DateTime) != want.first || got.Last.Sub(got.First) != want.length {
			t.Errorf("%q: %v, %v", s, got, err)
		}
	}
}

func TestParse_Refusals(t *testing.T) {
	for s, want := range map[string]string{
		"": "give a time", "-2h": "give a time", "2": "give a time", "01/02/2026": "give a time", "UTC": "give a time",
		"2 months ago": "give a time", strings.Repeat("1s", 100): "give a time",
		"2026-24-12": "no day", "2026-02-30 10:00": "no day", "25:00": "not a time of day",
		"09:00 EST": "time zone", "9:00 pm": "time zone", "09:00 +1:": "time zone",
	} {
		if got, err := Parse(s, noon(t)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v", s, got, err)
		}
	}
}

// Goal: a time that is printed with its zone is read back exactly.
func TestParse_ReadsWhatIsPrinted(t *testing.T) {
	now := noon(t)
	seeds.Each(t, 2, 10, func(t *testing.T, seed uint64) {
		r := rand.New(rand.NewPCG(seed, 0))
		for range 200 {
			at := now.Add(-time.Duration(r.IntN(3e7)) * time.Second)
			for _, layout := range []string{time.RFC3339, time.RFC1123Z, "2006-01-02 15:04:05 -0700", "Mon 2006-01-02 15:04:05 MST"} {
				if got, err := Parse(at.Format(layout), now); err != nil || !got.First.Equal(at) || !got.Last.Equal(at) {
					t.Fatalf("%s: %v, %v", at.Format(layout), got, err)
				}
			}
		}
	})
}

func FuzzParse(f *testing.F) {
	for _, s := range []string{"2 hours ago", "yesterday 14:00", "Thu 2026-12-24 09:00:05.1 +01:00", "2026-10-25 Europe/Berlin"} {
		f.Add(s)
	}
	now := noon(f)
	f.Fuzz(func(t *testing.T, s string) {
		if got, err := Parse(s, now); err == nil && got.Last.Sub(got.First).Abs() > 48*time.Hour {
			t.Errorf("%q: %v", s, got)
		}
	})
}
