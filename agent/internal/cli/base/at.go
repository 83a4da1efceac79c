package base

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"trinas/agent/internal/when"
	"trinas/replica"
	"trinas/replica/volume"
)

// bareIDs matches the IDs without their prefix, which is what a double click in a terminal selects.
var bareIDs = map[string]*regexp.Regexp{
	replica.PointPrefix: regexp.MustCompile(`^\d+-\d{8}T\d{6}Z-`),
	volume.CopyPrefix:   regexp.MustCompile(`^[0-9a-f]+-\d+-\d{8}T\d{6}Z-`),
	volume.TrashPrefix:  regexp.MustCompile(`^[1-9]\d*$`),
}

// ParseAt reads the flag --at, and returns either a time or an ID. A time includes its last unit:
// "09:00" selects the point that was taken a few seconds after nine, and a date selects the last point
// of that day.
func ParseAt(at string, now time.Time) (t time.Time, id string, err error) {
	if at = strings.TrimSpace(at); at == "" || strings.Contains(at, "=") {
		return t, at, nil
	}
	for prefix, form := range bareIDs {
		if form.MatchString(at) {
			return t, prefix + at, nil
		}
	}
	span, err := when.Parse(at, now)
	switch {
	case err != nil:
		return t, "", fmt.Errorf("cannot read --at %.80q: %w, or give an ID from trinas points", at, err)
	case span.First.After(now):
		const layout = "2006-01-02 15:04:05 -0700"
		return t, "", fmt.Errorf("--at %q is in the future, at %s, and it is %s now: correct it, or leave --at out",
			at, span.First.In(now.Location()).Format(layout), now.Format(layout))
	case span.Last.IsZero(): // a request would take it for no time at all
		return t, "", fmt.Errorf("no restore point is as old as --at %q: see trinas points", at)
	}
	return span.Last, "", nil
}
