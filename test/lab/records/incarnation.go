package records

import (
	"bufio"
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"time"

	"trinas/test/lab/vm"
)

// Incarnation is one boot of the guest: first on one machine, then on those that it moved to.
type Incarnation struct {
	Run      int
	Machines []*vm.Machine
	Since    uint64 // gaps are counted between records after this one
}

// Said is what an incarnation has said so far.
type Said struct {
	Started bool
	Found   uint64      // records that were there when it started
	Last    uint64      // the last that it wrote, and was told so
	At      time.Time   // when that was said
	Written int         // how many it wrote
	Times   []time.Time // when it said so of each
	Skipped []uint64    // records that did not follow the one before
	Refused []string    // lines
	Broken  string
	Longest time.Duration // between two records after since
	Since   uint64
}

// Machine is the one that it is on now.
func (i *Incarnation) Machine() *vm.Machine { return i.Machines[len(i.Machines)-1] }

// Said reads the serial lines: what the machine before has said comes before what the next one says, and a line
// may begin on the one and end on the other.
func (i *Incarnation) Said() Said {
	s := Said{Since: i.Since}
	var line []byte
	for _, m := range i.Machines {
		for _, c := range m.Console.Chunks() {
			in := bufio.NewReader(bytes.NewReader(c.Bytes))
			for {
				part, err := in.ReadBytes('\n')
				line = append(line, part...)
				if err != nil {
					break // the line continues in the next chunk
				}
				s.hear(strings.TrimRight(string(line), "\r\n"), c.At)
				line = line[:0]
			}
		}
	}
	return s
}

func (s *Said) hear(line string, at time.Time) {
	word, rest, _ := strings.Cut(line, " ")
	number, err := strconv.ParseUint(rest, 10, 64)
	switch {
	case word == "found" && err == nil && !s.Started:
		s.Started, s.Found, s.Last, s.At = true, number, number, at
	case word == "record" && err == nil:
		if number != s.Last+1 {
			s.Skipped = append(s.Skipped, number)
		}
		if s.Written > 0 && number > s.Since {
			s.Longest = max(s.Longest, at.Sub(s.At))
		}
		s.Last, s.At = number, at
		s.Written, s.Times = s.Written+1, append(s.Times, at)
	case !s.Started && word != "broken": // output from before the program started
	case word == "refused":
		s.Refused = append(s.Refused, line)
	default:
		if s.Broken == "" {
			s.Broken = fmt.Sprintf("%q", line)
		}
	}
}

// Fault is what must never be: a line that is none, an error, a record that does not follow the one before.
func (s *Said) Fault() error {
	switch {
	case s.Broken != "":
		return fmt.Errorf("the guest says: %s", s.Broken)
	case len(s.Skipped) > 0:
		return fmt.Errorf("%d records do not follow the one before, the first is %d", len(s.Skipped), s.Skipped[0])
	case len(s.Refused) > 0:
		return fmt.Errorf("the guest says: %s", s.Refused[0])
	}
	return nil
}
