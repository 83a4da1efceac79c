package protect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/text"
)

// A schedule is one of a volume's settings, in the form "1h0m0s hourly=24,daily=7". Its key is
// cluster.PointsSetting for the volume, and begins with cluster.PointsPrefix for a guest's exception, which may
// be scheduleOff.
const scheduleOff = "off"

const (
	day = 24 * time.Hour

	// maxPoints leaves some of a disk's 64 layers for Proxmox's snapshots and for pending merges.
	maxPoints = 40
	minEvery  = time.Minute
	maxEvery  = 31 * day
)

// period is a unit of retention. Days, weeks and months are those of UTC, so all nodes agree on them.
type period struct {
	name   string
	length time.Duration
	number func(t time.Time) int64 // nil: each point is a period
}

func periods() []period {
	unit := func(length, shift time.Duration) func(time.Time) int64 {
		return func(t time.Time) int64 { return t.Add(shift).Unix() / int64(length/time.Second) }
	}
	return []period{
		{"last", 15 * time.Minute, nil},
		{"hourly", time.Hour, unit(time.Hour, 0)},
		{"daily", day, unit(day, 0)},
		{"weekly", 7 * day, unit(7*day, 3*day)}, // 1970 began on a Thursday
		{"monthly", 31 * day, func(t time.Time) int64 { return int64(t.UTC().Year())*12 + int64(t.UTC().Month()) }},
		{"yearly", 366 * day, func(t time.Time) int64 { return int64(t.UTC().Year()) }},
	}
}

// rule keeps the newest point of each of count periods.
type rule struct {
	period
	count int
}

type schedule struct {
	every time.Duration
	rules []rule // the shortest period first
}

// parseSchedule reads rules such as "hourly=24,daily=7". If every is 0, it follows from them.
func parseSchedule(keep string, every time.Duration) (*schedule, error) {
	counts, total := map[string]int{}, 0
	for part := range strings.SplitSeq(keep, ",") {
		name, number, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(part), "keep-"), "=")
		count, err := strconv.Atoi(number)
		if err != nil || count < 1 || counts[name] != 0 || !slices.ContainsFunc(periods(), func(p period) bool { return p.name == name }) {
			return nil, fmt.Errorf("cannot read %.40q in --keep: give last, hourly, daily, weekly, monthly or yearly, each once, as in hourly=24,daily=7", part)
		}
		counts[name], total = count, total+min(count, maxPoints+1)
	}
	if total > maxPoints {
		return nil, fmt.Errorf("--keep %s asks for more than %d points of each guest: keep fewer, and use backups for a long history", keep, maxPoints)
	}
	s := &schedule{every: every}
	for _, p := range periods() {
		if counts[p.name] > 0 {
			s.rules = append(s.rules, rule{p, counts[p.name]})
		}
	}
	if s.every == 0 {
		if s.every = s.rules[0].length; s.every > day {
			s.every = day // the last point of a week or month then stays
		}
	}
	if s.every < minEvery || s.every > maxEvery {
		return nil, fmt.Errorf("points can be taken every 1m to 31d, not every %s: choose another interval", text.ExactDuration(s.every))
	}
	return s, nil
}

func (s *schedule) keep() string {
	var parts []string
	for _, r := range s.rules {
		parts = append(parts, fmt.Sprintf("%s=%d", r.name, r.count))
	}
	return strings.Join(parts, ",")
}

func (s *schedule) describe() *control.Schedule {
	if s == nil {
		return nil
	}
	return &control.Schedule{EverySec: int64(s.every / time.Second), Keep: s.keep()}
}

func decodeSchedule(value string) *schedule {
	interval, keep, _ := strings.Cut(value, " ")
	every, err := time.ParseDuration(interval)
	if err != nil {
		return nil // off, or not set
	}
	s, _ := parseSchedule(keep, every) // Protect has checked it
	return s
}

// slot numbers the intervals. A guest gets one point in each.
func (s *schedule) slot(t time.Time) int64 { return t.Unix() / int64(s.every/time.Second) }

// yearlyLevel is the control.Level from which an agent can read the rule yearly.
const yearlyLevel = 11

// CheckRules refuses rules that an older node cannot read. It would take no points as the primary.
func (s *Service) CheckRules(ctx context.Context, keep string) error {
	if !strings.Contains(keep, "yearly") {
		return nil
	}
	for _, p := range s.node.Present(ctx) {
		if p.Error != "" || p.Level < yearlyLevel {
			return fmt.Errorf("the rule yearly needs version 0.4.0 on all nodes, and node %s is older or does not answer: upgrade or start it", p.Node)
		}
	}
	return nil
}

// whenFullDelete is the default of cluster.WhenFullSetting.
const whenFullDelete = "delete"

// Protect implements control.Protector.
func (s *Service) Protect(ctx context.Context, name string, req control.ProtectRequest) error {
	changes, err := settingsFor(req)
	if err == nil {
		err = s.CheckRules(ctx, req.Keep)
	}
	if err != nil {
		return fmt.Errorf("protect volume %s: %w", name, err)
	}
	for _, c := range changes {
		if err := s.node.ChangeSetting(ctx, name, c.key, c.value); err != nil {
			return err
		}
		s.log.Info("restore points were configured", "event", "protection-changed", "volume", name, "setting", c.key, "value", c.value)
	}
	if req.Guest != "" && len(changes) > 0 {
		return s.rebindException(ctx, name, req.Guest, !req.Inherit)
	}
	return nil
}

type settingChange struct{ key, value string }

// settingsFor checks a request, and returns the settings that it changes.
func settingsFor(req control.ProtectRequest) (changes []settingChange, err error) {
	if err := CheckGuest(req.Guest, true); err != nil {
		return nil, err
	}
	key, off := cluster.PointsSetting, ""
	if req.Guest != "" {
		key, off = cluster.PointsPrefix+req.Guest, scheduleOff
	}
	switch {
	case req.Off && req.Inherit, (req.Off || req.Inherit) && req.Keep != "":
		return nil, errors.New("--keep, --off and --inherit exclude each other: give one of them")
	case req.Keep != "":
		s, err := parseSchedule(req.Keep, time.Duration(min(max(req.EverySec, -1), 1<<32))*time.Second)
		if err != nil {
			return nil, err
		}
		changes = append(changes, settingChange{key, s.every.String() + " " + s.keep()})
	case req.EverySec != 0:
		return nil, errors.New("--every needs the points to keep: add --keep, such as last=12")
	case req.Off:
		changes = append(changes, settingChange{key, off})
	case req.Inherit && req.Guest == "":
		return nil, errors.New("--inherit is for one guest: add --guest")
	case req.Inherit:
		changes = append(changes, settingChange{key, ""})
	}
	switch {
	case req.WhenFull == "":
	case req.Guest != "":
		return nil, errors.New("--when-full applies to the whole volume: give it without --guest")
	case req.WhenFull == replica.KeepPoints:
		changes = append(changes, settingChange{cluster.WhenFullSetting, replica.KeepPoints})
	case req.WhenFull == whenFullDelete:
		changes = append(changes, settingChange{cluster.WhenFullSetting, ""})
	default:
		return nil, fmt.Errorf("--when-full cannot be %.40q: give delete or pause", req.WhenFull)
	}
	return changes, nil
}
