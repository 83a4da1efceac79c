package text

import (
	"math"
	"strings"
	"testing"
	"time"
)

func TestParseBytes(t *testing.T) {
	for in, want := range map[string]uint64{
		"0": 0, "4096": 4096, "010": 10, "512B": 512, "4k": 4096, "8G": 8 << 30, "8g": 8 << 30, "8GB": 8 << 30,
		"8gb": 8 << 30, "8Gi": 8 << 30, " 8 GiB ": 8 << 30, "1.5T": 3 << 39, ".5M": 1 << 19, "0.1K": 102,
		"2P": 2 << 50, "7E": 7 << 60, "9223372036854775807": math.MaxInt64, Bytes(3 << 29): 3 << 29,
	} {
		if got, err := ParseBytes(in); err != nil || got != want {
			t.Errorf("%q: %d, %v, want %d", in, got, err, want)
		}
	}
	for want, inputs := range map[string][]string{
		"is not a size": {"", "G", ".", "-1G", "+1G", "1.5", "1,5G", "8X", "8GG", "8G8", "1e3", "0x10", "100Mb",
			"100Mbit", "8 G B", "8ß", strings.Repeat("1", 1000)},
		"is too large": {"8E", "9223372036854775808", "8388608T", "99999999999999999999999G"},
	} {
		for _, in := range inputs {
			if got, err := ParseBytes(in); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %d, %v, want %q", in, got, err, want)
			}
		}
	}
}

func TestParseDuration(t *testing.T) {
	for in, want := range map[string]time.Duration{
		"0": 0, "100ms": 100 * time.Millisecond, "1m30s": 90 * time.Second, "-5s": -5 * time.Second, "7d": 7 * day,
		"1w": 7 * day, "1y": 365 * day, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "-1d": -day,
		" 1h 30 min ": 90 * time.Minute, "2 days": 2 * day,
	} {
		if got, err := ParseDuration(in); err != nil || got != want {
			t.Errorf("%q: %v, %v, want %v", in, got, err, want)
		}
	}
	for want, inputs := range map[string][]string{
		"is not a duration": {"", "-", "30", "d", "1d30", "1M", "1 month", "1d-1h", "1,5h", strings.Repeat("1d", 1000)},
		"is too long":       {"300y", "200y200y", "9999999999h"},
	} {
		for _, in := range inputs {
			if got, err := ParseDuration(in); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v, %v, want %q", in, got, err, want)
			}
		}
	}
}

func TestExactDuration(t *testing.T) {
	for _, want := range []string{"0s", "100ms", "10s", "1m", "1m30s", "10m", "1h", "1h30m", "24h", "36h", "7d", "365d"} {
		d, err := ParseDuration(want)
		if got := ExactDuration(d); err != nil || got != want {
			t.Errorf("%s: %s, %v", want, got, err)
		}
	}
}
