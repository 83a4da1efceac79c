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
	fmt.Fprintf(out, "%s, %s. One run for each cell; timed runs take %g s.\n", time.Now().Format(time.DateOnly), describeMachine(), s.seconds)
	fmt.Fprintf(out, "The SSDs and ports are modelled: %s.\n", describe(hardware{slow: 1}))
	if s.slow > 1 {
		fmt.Fprintf(out, "Rows that are slowed %d times have %s.\n", s.slow, describe(hardware{slow: s.slow}))
	}
	fmt.Fprint(out, "All figures are as measured, and none is scaled.\n\n")
}

// printTable prints each row in Markdown as soon as it is measured. The error names the missing cells.
func printTable(out io.Writer, rows []usersRow, columns []column, measure func(usersRow, column) ([]float64, error)) (missing error) {
	fmt.Fprint(out, "| Workload | Slowed |")
	for _, c := range columns {
		fmt.Fprintf(out, " %s |", c.title)
	}
	fmt.Fprintf(out, "\n| --- | --- |%s\n", strings.Repeat(" ---: |", len(columns)))
	for _, r := range rows {
		lines := make([]string, len(r.units))
		for _, c := range columns {
			values, err := measure(r, c)
			if err != nil {
				missing = errors.Join(missing, fmt.Errorf("missing: %s: %s: %w", r.name, c.title, err))
			}
			for i := range lines {
				text := "missing"
				if err == nil {
					text = formatFigure(values[i])
				}
				lines[i] += " " + text + " |"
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

func formatFigure(value float64) string {
	switch {
	case value < 10:
		return fmt.Sprintf("%.2f", value)
	case value < 100:
		return fmt.Sprintf("%.1f", value)
	}
	return fmt.Sprintf("%.0f", value)
}
