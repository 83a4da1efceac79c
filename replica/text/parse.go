package text

import (
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strings"
	"time"
)

// maxQuantityBytes bounds the text of a size or a duration.
const maxQuantityBytes = 128

// quantity matches a number and its unit at the start of a text.
var quantity = regexp.MustCompile(`^([0-9]+\.?[0-9]*|\.[0-9]+) *(\pL*) *`)

// ParseBytes reads a size: a number of bytes ("4096"), or a number and a unit ("8G", "8GiB",
// "1.5 T"). The units are K, M, G, T, P and E, in either case. As in zfs, each is a power of 1024,
// also with "B" or "iB" after it. A fraction of a byte is dropped. A sign is refused, and the
// result is at most math.MaxInt64.
func ParseBytes(s string) (uint64, error) {
	trimmed := strings.TrimSpace(s)
	if m := quantity.FindStringSubmatch(trimmed); m != nil && m[0] == trimmed && len(s) <= maxQuantityBytes {
		if unit := bytesIn(m[2]); unit > 1 || unit == 1 && !strings.Contains(m[1], ".") {
			n := multiply(m[1], unit)
			if !n.IsInt64() {
				return 0, fmt.Errorf("%q is too large: a size must be below 8 EiB", s)
			}
			return n.Uint64(), nil
		}
	}
	return 0, fmt.Errorf("%.40q is not a size: write a number and K, M, G or T, such as \"8G\"", s)
}

// bytesIn returns the size of a unit, or 0 if it is unknown.
func bytesIn(unit string) int64 {
	lower := strings.ToLower(unit)
	if lower == "" || lower == "b" {
		return 1
	}
	power := strings.IndexByte("kmgtpe", lower[0]) + 1
	bits := unit != lower && strings.HasSuffix(unit, "b") // "Mb" is a megabit
	if suffix := lower[1:]; power == 0 || bits || !(suffix == "" || suffix == "b" || suffix == "i" || suffix == "ib") {
		return 0
	}
	return 1 << (10 * power)
}

// multiply returns a decimal number times a unit, rounded down. The number has matched quantity.
func multiply(number string, unit int64) *big.Int {
	whole, fraction, _ := strings.Cut(number, ".")
	n, _ := new(big.Int).SetString(whole+fraction, 10)
	scale := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(len(fraction))), nil)
	return n.Quo(n.Mul(n, big.NewInt(unit)), scale)
}

const day = 24 * time.Hour

// ParseDuration reads everything that time.ParseDuration reads, including negative values. It also
// knows days, weeks and years of 365 days ("7d", "1w", "1d12h"), spaces, and the units as words
// ("10 min", "2 days"). Only "0" needs no unit.
func ParseDuration(s string) (time.Duration, error) {
	rest := strings.TrimSpace(s)
	if d, err := time.ParseDuration(rest); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(rest, "-")
	sum := new(big.Int)
	for first := true; first || rest != ""; first = false {
		m := quantity.FindStringSubmatch(rest)
		if m == nil || timeIn(m[2]) == 0 || len(s) > maxQuantityBytes {
			return 0, fmt.Errorf("%.40q is not a duration: write a number and ms, s, m, h, d or w, such as \"30s\" or \"7d\"", s)
		}
		sum.Add(sum, multiply(m[1], int64(timeIn(m[2]))))
		rest = rest[len(m[0]):]
	}
	if !sum.IsInt64() {
		return 0, fmt.Errorf("%q is too long: a duration must be below %d years", s, math.MaxInt64/(365*day))
	}
	if negative {
		sum.Neg(sum)
	}
	return time.Duration(sum.Int64()), nil
}

// timeIn returns the length of a unit, or 0 if it is unknown. "M" is unknown: it could be a month.
func timeIn(unit string) time.Duration {
	switch unit {
	case "ns":
		return time.Nanosecond
	case "us", "µs", "μs":
		return time.Microsecond
	case "ms":
		return time.Millisecond
	case "s", "sec", "second", "seconds":
		return time.Second
	case "m", "min", "minute", "minutes":
		return time.Minute
	case "h", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return day
	case "w", "week", "weeks":
		return 7 * day
	case "y", "year", "years":
		return 365 * day
	}
	return 0
}

// ExactDuration is the shortest usual text that ParseDuration reads as d: "7d", "1h30m", "100ms".
func ExactDuration(d time.Duration) string {
	if d > day && d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}
