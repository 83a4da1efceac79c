package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
)

// step is one fault or operation of a scenario. Its code asks it for every choice by name. The step
// answers with the next value that the scenario gives for that name. If there is none, or that value
// is not possible at the time, it answers with a random one.
type step struct {
	name  string
	at    time.Duration // the earliest start, counted from that of the scenario
	given []datadriven.CmdArg

	scenario *scenario
	rng      *rand.Rand
	made     []datadriven.CmdArg // the choices so far; the scenario's lock guards them
}

// parseStep reads a line such as: outage at=5.2s node=2 off=800ms stop=power-cut
func parseStep(line string) (*step, error) {
	name, args, err := datadriven.ParseLine(line)
	if err != nil {
		return nil, err
	}
	s := &step{name: name, given: args}
	if at, ok := s.next("at"); ok {
		if s.at, err = time.ParseDuration(at); err != nil {
			return nil, fmt.Errorf("step %s: %w", name, err)
		}
	}
	return s, nil
}

// String returns the line that repeats the step's choices.
func (s *step) String() string {
	words := []string{s.name}
	if s.at != 0 {
		words = append(words, "at="+s.at.String())
	}
	for _, arg := range s.made {
		values := strings.Join(arg.Vals, ",")
		if len(arg.Vals) > 1 {
			values = "(" + values + ")"
		}
		words = append(words, arg.Key+"="+values)
	}
	return strings.Join(words, " ")
}

// next takes the next value that the scenario gives for a choice.
func (s *step) next(key string) (value string, ok bool) {
	for i, arg := range s.given {
		if arg.Key == key && len(arg.Vals) > 0 {
			s.given[i].Vals = arg.Vals[1:]
			return arg.Vals[0], true
		}
	}
	return "", false
}

// choose returns the given value if that is possible, and otherwise drawn. It records the choice.
func (s *step) choose(key, drawn string, possible func(given string) bool) string {
	value, ok := s.next(key)
	if !ok || !possible(value) {
		value = drawn
	}
	s.scenario.change(func() {
		i := slices.IndexFunc(s.made, func(arg datadriven.CmdArg) bool { return arg.Key == key })
		if i < 0 {
			i, s.made = len(s.made), append(s.made, datadriven.CmdArg{Key: key})
		}
		s.made[i].Vals = append(s.made[i].Vals, value)
	})
	return value
}

// multiple chooses a multiple of unit from least, which must be one, to most.
func (s *step) multiple(key string, unit, least, most int) int {
	drawn := least + unit*s.rng.IntN((most-least)/unit+1)
	n, _ := strconv.Atoi(s.choose(key, strconv.Itoa(drawn), func(given string) bool {
		n, err := strconv.Atoi(given)
		return err == nil && n >= least && n <= most && n%unit == 0
	}))
	return n
}

// number chooses one from least to most.
func (s *step) number(key string, least, most int) int { return s.multiple(key, 1, least, most) }

// node chooses one of the nodes 1 to last.
func (s *step) node(key string, last uint64) uint64 { return uint64(s.number(key, 1, int(last))) }

// duration draws whole milliseconds from least to most. A scenario may give any other duration.
func (s *step) duration(key string, least, most time.Duration) time.Duration {
	d, _ := time.ParseDuration(s.choose(key, (least + upTo(s.rng, most-least)).String(), func(given string) bool {
		_, err := time.ParseDuration(given)
		return err == nil
	}))
	return d
}

// oneIn is true once in n times.
func (s *step) oneIn(key string, n int) bool {
	return pick(s, key, append(make([]bool, n-1), true)...)
}

// random returns a source for choices that are too many to list.
func (s *step) random(key string) *rand.Rand {
	return rand.New(rand.NewPCG(uint64(s.number(key, 0, 9999)), 0))
}

// pick chooses one of the options. One that is listed twice is twice as likely.
func pick[T any](s *step, key string, options ...T) T {
	return pickBy(s, key, options, func(option T) string { return fmt.Sprint(option) })
}

// pickBy is pick for options that have names.
func pickBy[T any](s *step, key string, options []T, name func(T) string) T {
	names := make([]string, len(options))
	for i, option := range options {
		names[i] = strings.ReplaceAll(name(option), " ", "-")
	}
	chosen := s.choose(key, names[s.rng.IntN(len(names))], func(given string) bool { return slices.Contains(names, given) })
	return options[slices.Index(names, chosen)]
}

// upTo draws whole milliseconds.
func upTo(rng *rand.Rand, most time.Duration) time.Duration {
	return time.Duration(rng.Int64N(most.Milliseconds()+1)) * time.Millisecond
}

// Goal: a step's line repeats its choices, and an impossible value is replaced.
func TestStep_Repeats(t *testing.T) {
	choices := func(s *step, seed uint64) string {
		s.scenario, s.rng = &scenario{}, rand.New(rand.NewPCG(seed, 0))
		return fmt.Sprint(s.multiple("offset", 512, 0, mib), s.multiple("offset", 512, 0, mib), s.node("node", 3),
			s.duration("off", time.Second, time.Hour), s.oneIn("late", 2), pick(s, "how", "one way", "both ways"), s.random("order").Int())
	}
	first := &step{name: "fault", at: 1500 * time.Millisecond}
	want := choices(first, 1)
	second, err := parseStep(first.String())
	if err != nil {
		t.Fatal(err)
	}
	if got := choices(second, 2); got != want || second.String() != first.String() {
		t.Errorf("%s chose %s, and %s chose %s", first, want, second, got)
	}
	odd, err := parseStep("fault offset=(512,513) node=4")
	if err != nil {
		t.Fatal(err)
	}
	if choices(odd, 1); !strings.Contains(odd.String(), "offset=(512,") || strings.Contains(odd.String(), ",513)") || strings.Contains(odd.String(), "node=4") {
		t.Errorf("the choices are: %s", odd)
	}
}
