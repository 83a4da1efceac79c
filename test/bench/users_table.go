package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

func printConditions(out io.Writer, s settings) {
	describe := func(h hardware) string {
		return fmt.Sprintf("%d ms for a flush, %d MB/s, and ports of %d Mbit/s", h.ssd().Flush.Milliseconds(), h.ssd().BytesPerSecond/1e6, gigabitMbit/h.slow)
	}
	fmt.Fprintf(out, "%s, %s. Each cell has the median and the range of %d rounds; timed runs take %g s.\n",
		time.Now().Format(time.DateOnly), describeMachine(), s.rounds, s.seconds)
	fmt.Fprintf(out, "The SSDs and ports are modelled: %s.\n", describe(hardware{slow: 1}))
	if s.slow > 1 {
		fmt.Fprintf(out, "Rows that are slowed %d times have %s.\n", s.slow, describe(hardware{slow: s.slow}))
	}
	fmt.Fprint(out, "All figures are as measured, and none is scaled.\n\n")
}

type cellFunc func(usersRow, column) ([]float64, error)

// cell has a column's figures for one row, by unit and round.
type cell struct {
	figures [][]float64
	err     error // of a round; no further one is made
}

// measureRow lets the columns take turns, because a machine's speed drifts.
func measureRow(r usersRow, columns []column, rounds int, measure cellFunc) []cell {
	cells := make([]cell, len(columns))
	for i := range cells {
		cells[i].figures = make([][]float64, len(r.units))
	}
	for range rounds {
		for i, c := range columns {
			if cells[i].err != nil {
				continue
			}
			values, err := measure(r, c)
			if cells[i].err = err; err != nil {
				continue
			}
			for unit := range r.units {
				cells[i].figures[unit] = append(cells[i].figures[unit], values[unit])
			}
		}
	}
	return cells
}

func (c cell) text(unit int) string {
	if c.err != nil {
		return "missing"
	}
	return spreadOf(c.figures[unit]).String()
}

// printTable prints each row in Markdown as soon as it is measured. The error names the missing cells.
func printTable(out io.Writer, rows []usersRow, columns []column, rounds int, measure cellFunc) (missing error) {
	fmt.Fprint(out, "| Workload | Slowed |")
	for _, c := range columns {
		fmt.Fprintf(out, " %s |", c.title)
	}
	fmt.Fprintf(out, "\n| --- | --- |%s\n", strings.Repeat(" ---: |", len(columns)))
	for _, r := range rows {
		lines := make([]string, len(r.units))
		for i, c := range measureRow(r, columns, rounds, measure) {
			if c.err != nil {
				missing = errors.Join(missing, fmt.Errorf("missing: %s: %s: %w", r.name, columns[i].title, c.err))
			}
			for unit := range lines {
				lines[unit] += " " + c.text(unit) + " |"
			}
		}
		slowed := "no"
		if r.slow > 1 {
			slowed = fmt.Sprint(r.slow, " times")
		}
		for i, unit := range r.units {
			fmt.Fprintf(out, "| %s, %s | %s |%s\n", r.name, unit, slowed, lines[i])
		}
	}
	return missing
}
