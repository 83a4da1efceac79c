package main

import (
	"fmt"
	"io"
	"text/tabwriter"
)

// trial is one figure of the scale part, or a limit of the machine, with what is wanted of it.
type trial struct {
	Name   string  `json:"name"`
	Value  float64 `json:"value"`
	Goal   float64 `json:"goal"`
	Most   bool    `json:"most"`              // the goal is the most that the value may be; else the least
	NoGoal bool    `json:"no_goal,omitempty"` // the value is only reported
	Unit   string  `json:"unit"`              // "": a ratio
	Detail string  `json:"detail"`
	Rounds *spread `json:"rounds,omitempty"` // of Value; nil after a single run
}

// medianTrial returns the median of a trial's rounds, with their range.
func medianTrial(rounds []trial) trial {
	value := func(t trial) float64 { return t.Value }
	median := medianBy(rounds, value)
	median.Rounds = new(spreadBy(rounds, value))
	return median
}

// medianTrials returns the median of each name's trials, in the order in which the names first occur.
func medianTrials(all []trial) []trial {
	var names []string
	rounds := map[string][]trial{}
	for _, t := range all {
		if rounds[t.Name] == nil {
			names = append(names, t.Name)
		}
		rounds[t.Name] = append(rounds[t.Name], t)
	}
	medians := make([]trial, len(names))
	for i, name := range names {
		medians[i] = medianTrial(rounds[name])
	}
	return medians
}

func (t trial) met() bool {
	if t.Most {
		return t.Value <= t.Goal
	}
	return t.Value >= t.Goal
}

func (t trial) goalText() string {
	if t.NoGoal {
		return "-"
	}
	if t.Most {
		return fmt.Sprintf("at most %g%s", t.Goal, t.Unit)
	}
	return fmt.Sprintf("at least %g%s", t.Goal, t.Unit)
}

func printTrials(out io.Writer, trials []trial) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\ntrial\tmeasured\tgoal\t\t")
	for _, t := range trials {
		verdict := "met"
		switch {
		case t.NoGoal:
			verdict = ""
		case !t.met():
			verdict = "MISSED"
		}
		value := fmt.Sprintf("%.2f", t.Value)
		if t.Rounds != nil {
			value = t.Rounds.String()
		}
		fmt.Fprintf(w, "%s\t%s%s\t%s\t%s\t%s\n", t.Name, value, t.Unit, t.goalText(), verdict, t.Detail)
	}
	w.Flush()
}
