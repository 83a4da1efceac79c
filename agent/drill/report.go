package drill

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/term"
)

// published returns the times of a guest's live migration in the published set-up with DRBD 8 (its table 3).
// They are averages of three rounds, one for each transition, in that table's order.
func published() []time.Duration {
	return []time.Duration{9700 * time.Millisecond, 3700 * time.Millisecond, 3 * time.Second}
}

// Report has the results of a drill.
type Report struct {
	Volume string    `json:"volume"`
	Kind   Kind      `json:"kind"`
	Rounds int       `json:"rounds"` // as planned
	Nodes  []string  `json:"nodes"`
	Begun  time.Time `json:"begun"`
	Ended  time.Time `json:"ended"`

	Strikes    []Round            `json:"strikes"`                // without the latencies
	Slow       []Speed            `json:"slow,omitempty"`         // for each fault
	SlowByRole []Speed            `json:"slow_by_role,omitempty"` // for all faults together, by the victim's role
	byRole     map[string]*phases // the latencies behind SlowByRole

	Acknowledged uint64   `json:"acknowledged"` // writes
	Lost         int      `json:"lost"`         // blocks that lack an acknowledged write
	Damaged      int      `json:"damaged"`      // blocks with data that was never written there
	Stale        int      `json:"stale"`        // reads that did not return the last write
	First        []string `json:"first,omitempty"`
	Checked      int      `json:"checked"` // nodes whose writes were compared

	Guest *GuestReport `json:"guest,omitempty"`
}

// add adds a round. It keeps only the statistics of its latencies.
func (r *Report) add(round Round) {
	if r.Kind == SlowDisk {
		r.addSpeed(&round)
	}
	for _, windows := range []map[string]Window{round.Before, round.Windows, round.After} {
		for node, w := range windows {
			w.Writes = nil
			windows[node] = w
		}
	}
	r.Strikes = append(r.Strikes, round)
}

// Verdict returns nil if all writes were checked, and none was lost. It does not judge the times, because
// they depend on the machines.
func (r *Report) Verdict() error {
	switch {
	case r.Lost+r.Damaged > 0:
		return fmt.Errorf("acknowledged writes are gone: %s", strings.Join(r.First, "; "))
	case r.Stale > 0:
		return fmt.Errorf("%d reads did not give what was written last", r.Stale)
	case r.Checked < len(r.Nodes):
		return errors.New("not everything was checked")
	case r.Acknowledged == 0:
		return errors.New("no write was acknowledged")
	}
	return nil
}

// Move has the failover times of one transition from one primary to another.
type Move struct {
	From, To string
	Took     []time.Duration // in the order of the faults
}

// Moves returns the times by transition, in the order of the nodes.
func (r *Report) Moves() []Move {
	var out []Move
	for _, s := range r.Strikes {
		if s.Move == 0 {
			continue
		}
		i := slices.IndexFunc(out, func(m Move) bool { return m.From == s.Victim && m.To == s.To })
		if i < 0 {
			i = len(out)
			out = append(out, Move{From: s.Victim, To: s.To})
		}
		out[i].Took = append(out[i].Took, s.Move)
	}
	slices.SortStableFunc(out, func(a, b Move) int { return strings.Compare(a.From+" "+a.To, b.From+" "+b.To) })
	return out
}

// OthersLongest returns, for each fault, the longest I/O pause on any node except the victim. For handover
// and slow-disk the victim counts too, because it keeps running.
func (r *Report) OthersLongest() []time.Duration {
	var out []time.Duration
	for _, s := range r.Strikes {
		var longest time.Duration
		for node, w := range s.Windows {
			if node != s.Victim || r.Kind == Handover || r.Kind == SlowDisk {
				longest = max(longest, w.Longest)
			}
		}
		out = append(out, longest)
	}
	return out
}

// text describes a round in one line.
func (r Round) text(kind Kind) string {
	if kind == SlowDisk {
		return fmt.Sprintf("the log of %s (%s) was slow for %s", r.Victim, r.Role, slowTime)
	}
	if r.Move == 0 {
		return fmt.Sprintf("nobody took over from %s", r.Victim)
	}
	return fmt.Sprintf("%s -> %s in %s, all UpToDate after %s", r.Victim, r.To, millis(r.Move), millis(r.UpToDate))
}

func millis(d time.Duration) string {
	if d < 10*time.Millisecond {
		return fmt.Sprintf("%.1f ms", float64(d)/float64(time.Millisecond))
	}
	return fmt.Sprintf("%.0f ms", float64(d)/float64(time.Millisecond))
}

// table has rows of cells. The first row is the header.
type table struct {
	title string
	rows  [][]string
}

func (t *table) row(cells ...string) { t.rows = append(t.rows, cells) }

// maxColumns is the number of rounds up to which each has its own column.
const maxColumns = 5

// tables returns the parts of the report.
func (r *Report) tables() []table {
	var out []table
	if r.Kind == SlowDisk {
		out = append(out, speedTable("Latency of 4 KiB writes by the role of the node whose log was slow, all strikes together", r.SlowByRole),
			speedTable("The same by strikes", r.Slow))
	} else {
		out = append(out, r.moveTable())
	}
	out = append(out, r.pauseTable())
	if r.Guest != nil {
		out = append(out, r.Guest.table())
	}
	return append(out, r.sumTable())
}

func (r *Report) moveTable() table {
	t := table{title: "Time to move, from the order to the first write that the new primary has acknowledged"}
	moves := r.Moves()
	columns := 0
	for _, m := range moves {
		columns = max(columns, len(m.Took))
	}
	head := []string{"from -> to"}
	if columns > maxColumns {
		columns = 0
		head = append(head, "times")
	}
	for i := range columns {
		head = append(head, fmt.Sprintf("round %d", i+1))
	}
	t.row(append(head, "average", "longest")...)
	for _, m := range moves {
		cells := []string{m.From + " -> " + m.To}
		if columns == 0 {
			cells = append(cells, fmt.Sprint(len(m.Took)))
		}
		for i := range columns {
			if i < len(m.Took) {
				cells = append(cells, millis(m.Took[i]))
			} else {
				cells = append(cells, "")
			}
		}
		t.row(append(cells, millis(average(m.Took)), millis(slices.Max(m.Took)))...)
	}
	for i, took := range published() {
		cells := make([]string, len(head)+2)
		cells[0], cells[len(cells)-2] = fmt.Sprintf("for comparison: DRBD 8, migration %d", i+1), millis(took)
		t.row(cells...)
	}
	return t
}

func average(ds []time.Duration) time.Duration {
	var sum time.Duration
	for _, d := range ds {
		sum += d
	}
	return sum / time.Duration(max(len(ds), 1))
}

func (r *Report) pauseTable() table {
	t := table{title: fmt.Sprintf("Pauses in I/O: the longest, and the sum of those of %s and more", pauseFloor)}
	t.row("node", "longest", "sum", "struck itself: longest", "sum")
	for _, node := range r.Nodes {
		var others, own Window
		for _, s := range r.Strikes {
			w := s.Windows[node]
			if node == s.Victim && r.Kind != Handover && r.Kind != SlowDisk {
				own = add(own, w)
			} else {
				others = add(others, w)
			}
		}
		cells := []string{node, millis(others.Longest), millis(others.Pauses), "", ""}
		if own.Answers > 0 {
			cells[3], cells[4] = millis(own.Longest), millis(own.Pauses)
		}
		t.row(cells...)
	}
	return t
}

func (r *Report) sumTable() table {
	t := table{title: "In all"}
	t.row("what", "value")
	longest := r.OthersLongest()
	t.row("strikes", fmt.Sprint(len(r.Strikes)))
	if len(longest) > 0 {
		t.row("longest pause per strike on nodes not struck: p50, p99, longest", fmt.Sprintf("%s, %s, %s",
			millis(percentile(longest, 50)), millis(percentile(longest, 99)), millis(slices.Max(longest))))
		var took []time.Duration
		for _, s := range r.Strikes {
			took = append(took, s.UpToDate)
		}
		t.row("until all replicas were UpToDate: average, longest", millis(average(took))+", "+millis(slices.Max(took)))
	}
	if r.Kind != SlowDisk {
		stayed := 0
		for _, s := range r.Strikes {
			if s.Move == 0 {
				stayed++
			}
		}
		t.row("strikes after which nobody took over", fmt.Sprint(stayed))
	}
	t.row("writes acknowledged", fmt.Sprint(r.Acknowledged))
	t.row("of these lost, damaged", fmt.Sprintf("%d, %d", r.Lost, r.Damaged))
	t.row("stale reads", fmt.Sprint(r.Stale))
	return t
}

func (r *Report) headline() string {
	return fmt.Sprintf("Drill %s of volume %s, %d rounds, %s, %s long", r.Kind, r.Volume, r.Rounds,
		r.Begun.Local().Format("2006-01-02 15:04:05"), r.Ended.Sub(r.Begun).Round(time.Second))
}

// Text formats the report for a terminal.
func (r *Report) Text() string {
	w := term.NewTable()
	fmt.Fprintln(w, r.headline())
	for _, t := range r.tables() {
		w.Printf("\n%s\n", t.title)
		for _, row := range t.rows {
			fmt.Fprintln(w, strings.TrimRight(strings.Join(row, "\t"), "\t"))
		}
	}
	return w.String()
}

// Markdown formats the report as tables in GitHub's Markdown.
func (r *Report) Markdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "## %s\n", r.headline())
	for _, t := range r.tables() {
		fmt.Fprintf(&b, "\n%s:\n\n", t.title)
		for i, row := range t.rows {
			fmt.Fprintf(&b, "| %s |\n", strings.Join(row, " | "))
			if i == 0 {
				fmt.Fprintf(&b, "|%s\n", strings.Repeat(" --- |", len(row)))
			}
		}
	}
	return b.String()
}
