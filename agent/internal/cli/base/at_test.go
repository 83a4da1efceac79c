package base

import (
	"strings"
	"testing"
	"time"
)

func TestParseAt(t *testing.T) {
	zone := time.FixedZone("", 3600)
	now := time.Date(2026, 12, 26, 12, 0, 0, 0, zone)
	for at, want := range map[string]string{
		"2h": "2026-12-26 10:00:00", "3d": "2026-12-23 12:00:00", "2026-12-24 09:00": "2026-12-24 09:00:59", "2026-12-24": "2026-12-24 23:59:59",
		"2026-12-24T09:00:05": "2026-12-24 09:00:05", "2026-12-24T09:00:00Z": "2026-12-24 10:00:00",
		"today": "2026-12-26 23:59:59", "12:00": "2026-12-26 12:00:59", "0": "2026-12-26 12:00:00",
	} {
		if got, id, err := ParseAt(at, now); err != nil || id != "" || got.In(zone).Format(time.DateTime) != want {
			t.Errorf("%s: %v, %q, %v", at, got, id, err)
		}
	}
	for _, want := range []string{"point=100-20261226T101400Z-6dabacca", "point=12345678-20261226T101400Z-6dabacca-undo",
		"copy=12345678-100-20261229T104124Z-a2c7dfa8", "trash=417"} {
		_, bare, _ := strings.Cut(want, "=")
		for _, at := range []string{want, bare} {
			if got, id, err := ParseAt(at, now); err != nil || id != want || !got.IsZero() {
				t.Errorf("%s: %v, %q, %v", at, got, id, err)
			}
		}
	}
	for at, want := range map[string]string{"12:01": "in the future", "2027-12-24": "in the future", "last night": "cannot read",
		"0001-01-01T00:00:00Z": "no restore point"} {
		if _, _, err := ParseAt(at, now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", at, err)
		}
	}
}
