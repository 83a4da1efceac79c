package cli

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"trinas/agent/control"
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
func (c *cli) liveTop(ctx context.Context, keys *os.File, view topView, first control.Top, fetch func(context.Context) (control.Top, error)) error {
	display, err := openFullScreen(keys, c.out)
	if err != nil {
		return err
	}
	defer display.close()
	var polling sync.WaitGroup
	defer polling.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan topResult)
	polling.Go(func() { pollTop(ctx, fetch, results) })

	result := topResult{top: clean(first), at: time.Now()}
	for {
		if err := display.draw(view.frame(result, display.size())); err != nil {
			return fmt.Errorf("print: %w", err)
		}
		select {
		case result = <-results:
		case key, open := <-display.keys:
			if !open || !view.press(key) {
				return nil
			}
		case sig := <-display.signals:
			if !display.handle(sig) {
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
		select {
		case <-time.After(topEvery):
		case <-ctx.Done():
			return
		}
		limited, cancel := context.WithTimeout(ctx, topTimeout)
		top, err := fetch(limited)
		cancel()
		select {
		case results <- topResult{clean(top), err, time.Now()}:
		case <-ctx.Done():
			return
		}
	}
}

// press applies a key. It returns false for a key that quits.
func (v *topView) press(key byte) bool {
	const ctrlD = 4
	for _, o := range topOrders() {
		if o.key == key {
			v.order = o
		}
	}
	if key == 'd' {
		v.images = !v.images
	}
	return key != 'q' && key != ctrlD
}

// frame lays out one screen. heading is the index of the table's heading, or -1.
func (v topView) frame(r topResult, size screenSize) (lines []string, heading int) {
	lines = []string{fmt.Sprintf("trinas top   %s   sorted by %s", timeText(r.at), v.order.name)}
	help := wrapLines([]string{"sort: i iops  r reads  w writes  t throughput  l latency  a waiting  g guest",
		"      n name  o node      d images or guests      q quit"}, size.columns)
	if r.err != nil {
		return append(lines, wrapLines([]string{"", text.Message(r.err.Error()), "Retrying. Press q to quit."}, size.columns)...), -1
	}
	top := r.top
	top.Guests, top.Images = slices.Clone(top.Guests), slices.Clone(top.Images)
	v.order.sort(&top)
	summary := fitLines(wrapLines(topSummary(top), size.columns), size.rows/2)
	lines = slices.Concat(lines, summary, []string{""})
	if heading = len(lines); len(top.Guests) == 0 {
		heading = -1
	}
	lines = append(lines, fitLines(v.table(top, size.columns), size.rows-len(lines)-len(help))...)
	for len(lines)+len(help) < size.rows {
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
