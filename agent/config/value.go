package config

import (
	"math"
	"strconv"
	"strings"
	"time"

	"trinas/replica/text"
)

// Size is a number of bytes, written as a number and a unit: "64MiB", "8G".
type Size int64

// The units that a Size may be written in.
const (
	KiB Size = 1 << 10
	MiB Size = 1 << 20
	GiB Size = 1 << 30
	TiB Size = 1 << 40
)

// Auto is the Size "auto": the agent derives the value from the machine and the data. Validate
// accepts it only for keys that have such a rule, and leaves it in place.
const Auto Size = math.MinInt64

var units = [...]struct {
	name  string
	bytes Size
}{{"TiB", TiB}, {"GiB", GiB}, {"MiB", MiB}, {"KiB", KiB}}

// perSecond may follow the size of a key that is a rate.
const perSecond = "/s"

// UnmarshalText reads "auto", or what text.ParseBytes reads: "8G", "64MiB", "4096". A rate may end
// in "/s".
func (s *Size) UnmarshalText(b []byte) error {
	value := strings.TrimSpace(string(b))
	if value == Auto.String() {
		*s = Auto
		return nil
	}
	n, err := text.ParseBytes(strings.TrimSuffix(strings.TrimPrefix(value, "+"), perSecond))
	if err != nil {
		return err
	}
	*s = Size(n)
	return nil
}

// MarshalText writes the size in the largest unit that divides it.
func (s Size) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// String is the size in the largest unit that divides it.
func (s Size) String() string {
	if s == Auto {
		return "auto"
	}
	for _, u := range units {
		if s != 0 && s%u.bytes == 0 {
			return strconv.FormatInt(int64(s/u.bytes), 10) + u.name
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

// Duration is a time.Duration, written with units: "100ms", "1m30s", "7d".
type Duration time.Duration

// UnmarshalText reads what text.ParseDuration reads.
func (d *Duration) UnmarshalText(b []byte) error {
	v, err := text.ParseDuration(string(b))
	if err != nil {
		return err
	}
	*d = Duration(v)
	return nil
}

// MarshalText writes what String gives.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// String is the duration as Go writes it.
func (d Duration) String() string { return time.Duration(d).String() }

// short is the duration as an admin writes it.
func (d Duration) short() string { return text.ExactDuration(time.Duration(d)) }

// Addresses are addresses with ports, written as a list of strings or, where it is one, as a string.
type Addresses []string

// SplitAddresses reads addresses with commas between, as a flag has them.
func SplitAddresses(list string) Addresses {
	var out Addresses
	for part := range strings.SplitSeq(list, ",") {
		out = append(out, strings.TrimSpace(part))
	}
	return out
}

// UnmarshalText reads what SplitAddresses reads.
func (a *Addresses) UnmarshalText(b []byte) error {
	*a = SplitAddresses(string(b))
	return nil
}

// String is the addresses with commas between.
func (a Addresses) String() string { return strings.Join(a, ",") }
