// Package when reads a time as people write it, and as trinas, date and systemd print it.
//
// It must never guess: a form that has two meanings, such as 01/02/2026, is refused. Floor 1.
package when

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"trinas/replica/text"
)

// Span is the time that a text names, in whole seconds. "09:00" lasts a minute, and a date lasts a
// day. For an age, or a time with seconds, First and Last are equal.
type Span struct{ First, Last time.Time }

// maxBytes is far more than any accepted form needs.
const maxBytes = 80

var (
	errForm = errors.New(`give a time such as "2026-12-24 09:00" or "yesterday 14:00", or an age such as 2h`)

	// The groups are the day, the time of day and the zone. systemd puts the weekday first.
	dayAndTime = regexp.MustCompile(`^(?i:(?:mon|tue|wed|thu|fri|sat|sun) )?(\d{4}-\d\d-\d\d|(?i:today|yesterday))?` +
		`(?:[Tt ]?(\d\d?:\d\d(?::\d\d(?:[.,]\d+)?)?))? ?([+-][\d:]+|[A-Za-z][\w/+-]*)?$`)
	// unitWord matches a unit of an age that is spelled out. Its first letter is the short form.
	unitWord = regexp.MustCompile(`(?i)(\d) ?(?:(s)ec(?:ond)?|(m)in(?:ute)?|(h)our|(d)ay|(w)eek)s?\b`)
)

// Parse reads a time or an age. A time without a zone is in that of now, and one without a day is
// today's.
func Parse(s string, now time.Time) (Span, error) {
	if s = strings.Join(strings.Fields(s), " "); s == "" || len(s) > maxBytes {
		return Span{}, errForm
	}
	if age, ok := parseAge(s); ok {
		return Span{now.Add(-age), now.Add(-age)}, nil
	}
	if t, err := time.Parse(time.RFC1123Z, s); err == nil { // the Date of a mail
		return Span{t, t}, nil
	}
	m := dayAndTime.FindStringSubmatch(s)
	if m == nil || m[1] == "" && m[2] == "" {
		return Span{}, errForm
	}
	zone, err := parseZone(m[3], now)
	if err != nil {
		return Span{}, err
	}
	day, err := parseDay(m[1], now.In(zone))
	if err != nil {
		return Span{}, err
	}
	if m[2] == "" {
		return Span{inZone(day, zone), inZone(day.AddDate(0, 0, 1), zone).Add(-time.Second)}, nil
	}
	layout, rest := time.DateTime, time.Duration(0)
	if strings.Count(m[2], ":") == 1 {
		layout, rest = "2006-01-02 15:04", time.Minute-time.Second
	}
	clock, err := time.Parse(layout, day.Format(time.DateOnly)+" "+m[2])
	if err != nil {
		return Span{}, fmt.Errorf("%s is not a time of day: give one from 00:00 to 23:59", m[2])
	}
	first := inZone(clock, zone)
	return Span{first, first.Add(rest)}, nil
}

func parseAge(s string) (time.Duration, bool) {
	if strings.EqualFold(s, "now") {
		return 0, true
	}
	s = unitWord.ReplaceAllStringFunc(strings.TrimSuffix(s, " ago"), func(word string) string {
		return strings.ToLower(unitWord.ReplaceAllString(word, "$1$2$3$4$5$6"))
	})
	age, err := text.ParseDuration(s)
	return age, err == nil && age >= 0
}

// parseDay returns the midnight of a day, as a clock shows it.
func parseDay(s string, now time.Time) (time.Time, error) {
	today := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, time.UTC)
	switch strings.ToLower(s) {
	case "", "today":
		return today, nil
	case "yesterday":
		return today.AddDate(0, 0, -1), nil
	}
	day, err := time.Parse(time.DateOnly, s)
	if err != nil {
		return day, fmt.Errorf("there is no day %s: give the year, the month and the day, in this order", s)
	}
	return day, nil
}

// parseZone accepts an abbreviation only if the zone of now uses it. Others have several meanings.
func parseZone(s string, now time.Time) (*time.Location, error) {
	switch strings.ToUpper(s) {
	case "":
		return now.Location(), nil
	case "Z", "UTC", "GMT":
		return time.UTC, nil
	}
	for _, layout := range []string{"-0700", "-07:00", "-07"} {
		if t, err := time.Parse(layout, s); err == nil {
			_, offset := t.Zone()
			return time.FixedZone(s, offset), nil
		}
	}
	for months := range 12 {
		if name, offset := now.AddDate(0, -months, 0).Zone(); strings.EqualFold(name, s) {
			return time.FixedZone(name, offset), nil
		}
	}
	if zone, err := time.LoadLocation(s); err == nil && strings.Contains(s, "/") {
		return zone, nil
	}
	return nil, fmt.Errorf("%s is not a known time zone: give UTC, an offset such as +0100, or a name such as Europe/Berlin", s)
}

// inZone returns the moment at which the clocks of a zone show what clock shows in UTC. When daylight
// saving time ends, they show it twice. The first moment is then the safe one: a restore point from
// before it is from before both.
func inZone(clock time.Time, zone *time.Location) time.Time {
	t := time.Date(clock.Year(), clock.Month(), clock.Day(), clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), zone)
	_, offset := t.Zone()
	_, before := t.Add(-24 * time.Hour).Zone()
	earlier := t.Add(time.Duration(offset-before) * time.Second)
	if _, then := earlier.Zone(); earlier.Before(t) && then == before {
		return earlier
	}
	return t
}
