package monitorcmd

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/replica/text"
)

const (
	topEvery   = time.Second
	topTimeout = 3 * time.Second // after which the agent is shown as not answering
)

// topResult is one answer of the agent.
type topResult struct {
	top control.Top
	err error
	at  time.Time
}

// liveTop shows samples on the terminal, starting with first, until the user quits or ctx ends.
func (c *Commands) liveTop(ctx context.Context, keys *os.File, view TopView, first control.Top, fetch func(context.Context) (control.Top, error)) error {
	display, err := term.OpenFullScreen(keys, c.Out)
	if err != nil {
		return err
	}
	defer display.Close()
	var polling sync.WaitGroup
	defer polling.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan topResult)
	polling.Go(func() { pollTop(ctx, fetch, results) })

	result := topResult{top: term.Clean(first), at: time.Now()}
	for {
		if err := display.Draw(view.frame(result, display.Size())); err != nil {
			return fmt.Errorf("print: %w", err)
		}
		select {
		case result = <-results:
		case key, open := <-display.Keys:
			if !open || !view.press(key) {
				return nil
			}
		case sig := <-display.Signals:
			if !display.Handle(sig) {
				return nil
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// pollTop has its own goroutine, so that keys work while the agent hangs.
func pollTop(ctx context.Context, fetch func(context.Context) (control.Top, error), results chan<- topResult) {
	for {
		if timing.Sleep(ctx, topEvery) != nil {
			return
		}
		limited, cancel := context.WithTimeout(ctx, topTimeout)
		top, err := fetch(limited)
		cancel()
		select {
		case results <- topResult{term.Clean(top), err, time.Now()}:
		case <-ctx.Done():
			return
		}
	}
}

// press applies a key. It returns false for a key that quits.
func (v *TopView) press(key byte) bool {
	const ctrlD = 4
	for _, o := range TopOrders() {
		if o.key == key {
			v.Order = o
		}
	}
	if key == 'd' {
		v.images = !v.images
	}
	return key != 'q' && key != ctrlD
}

// frame lays out one screen. heading is the index of the table's heading, or -1.
func (v TopView) frame(r topResult, size term.Size) (lines []string, heading int) {
	lines = []string{fmt.Sprintf("trinas top   %s   sorted by %s", base.TimeText(r.at), v.Order.name)}
	help := wrapLines([]string{"sort: i iops  r reads  w writes  t throughput  l latency  a waiting  g guest",
		"      n name  o node      d images or guests      q quit"}, size.Columns)
	if r.err != nil {
		return append(lines, wrapLines([]string{"", text.Message(r.err.Error()), "Retrying. Press q to quit."}, size.Columns)...), -1
	}
	top := r.top
	top.Guests, top.Images = slices.Clone(top.Guests), slices.Clone(top.Images)
	v.Order.sort(&top)
	summary := fitLines(wrapLines(topSummary(top), size.Columns), size.Rows/2)
	lines = slices.Concat(lines, summary, []string{""})
	if heading = len(lines); len(top.Guests) == 0 {
		heading = -1
	}
	lines = append(lines, fitLines(v.table(top, size.Columns), size.Rows-len(lines)-len(help))...)
	for len(lines)+len(help) < size.Rows {
		lines = append(lines, "")
	}
	return append(lines, help...), heading
}

// fitLines cuts lines down to rows, the last of which then says how many are left out.
func fitLines(lines []string, rows int) []string {
	if rows = max(rows, 3); len(lines) <= rows {
		return lines
	}
	return append(lines[:rows-1], fmt.Sprintf("... and %d more lines: see trinas top --once", len(lines)-rows+1))
}

// wrapLines breaks lines that are wider than width, at a space where there is one.
func wrapLines(lines []string, width int) (out []string) {
	for _, line := range lines {
		rest := []rune(line)
		for len(rest) > width {
			cut := width
			for cut > 0 && rest[cut-1] != ' ' {
				cut--
			}
			if cut == 0 {
				cut = width
			}
			out, rest = append(out, string(rest[:cut])), rest[cut:]
		}
		out = append(out, string(rest))
	}
	return out
}
