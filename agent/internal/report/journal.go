package report

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"trinas/replica/text"
)

// journalSource returns the newest entries of the journal that match a filter, which is arguments of
// journalctl with spaces between them.
func journalSource(name string, entries, maxBytes int, filter string) Source {
	return Source{Name: name, MaxBytes: maxBytes, IsLog: true, Read: func(ctx context.Context) (string, error) {
		// In reverse order, the limit on the output drops the oldest entries.
		out, err := run(ctx, "journalctl", append([]string{"--reverse", fmt.Sprint("--lines=", entries), "--all", "--output=json",
			"--output-fields=MESSAGE,TRINAS_EVENT,SYSLOG_IDENTIFIER,PRIORITY"}, strings.Fields(filter)...)...)
		lines := journalLines(out)
		switch {
		case err != nil:
		case len(lines) == 0 && os.Geteuid() != 0:
			err = errors.New("the journal shows this user no such entries; run trinas report as root")
		case len(lines) == 0:
			err = errors.New("the journal has no such entries")
		case len(lines) >= entries || len(out) >= maxOutputBytes:
			err = fmt.Errorf("it has only the newest %d entries", len(lines))
		}
		slices.Reverse(lines)
		return strings.Join(lines, ""), err
	}}
}

// journalEntry is a line of journalctl --output=json.
type journalEntry struct {
	Microseconds int64        `json:"__REALTIME_TIMESTAMP,string"`
	Program      journalField `json:"SYSLOG_IDENTIFIER"`
	Priority     journalField `json:"PRIORITY"`
	Event        journalField `json:"TRINAS_EVENT"`
	Message      journalField `json:"MESSAGE"`
}

// journalField is a string, or an array of bytes if it has unprintable characters.
type journalField string

func (f *journalField) UnmarshalJSON(data []byte) error {
	if data[0] != '[' {
		return json.Unmarshal(data, (*string)(f))
	}
	var raw []byte
	err := json.Unmarshal(data, &raw)
	*f = journalField(raw)
	return err
}

// journalLines returns one line for each entry that can be decoded.
func journalLines(out string) (lines []string) {
	for line := range strings.Lines(out) {
		var e journalEntry
		if json.Unmarshal([]byte(line), &e) != nil {
			continue
		}
		message := string(e.Message)
		if e.Event == alertFailed {
			message = removed
		}
		if e.Event != "" {
			message = string(e.Event) + ": " + message
		}
		line = fmt.Sprintf("%s <%s> %s: %s", logTime(time.UnixMicro(e.Microseconds)), e.Priority, e.Program, message)
		lines = append(lines, text.Line(strings.ReplaceAll(line, "\t", " "))+"\n")
	}
	return lines
}
