package report

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"trinas/replica/text"
)

const (
	// helperEntries is how many entries trinas-journal@.service sends. They pass through the agent's
	// memory and the link that guests use, so they are fewer than the command reads on its own node.
	helperEntries = 10_000
	// helperWait is shorter than agentWait, so that a slow journal still contributes its newest entries.
	helperWait = agentWait - 2*time.Second
)

// unitFilter selects the journal's entries of units().
func unitFilter() string { return "--unit=" + strings.Join(units(), " --unit=") }

// journalArgs returns the arguments of journalctl. filter is further ones, with spaces between them. In
// reverse order, a limit on the output drops the oldest entries.
func journalArgs(entries int, filter string) []string {
	return append([]string{"--reverse", fmt.Sprint("--lines=", entries), "--all", "--output=json",
		"--output-fields=MESSAGE,TRINAS_EVENT,SYSLOG_IDENTIFIER,PRIORITY"}, strings.Fields(filter)...)
}

// journalSource returns the newest entries of the journal that match a filter of journalArgs.
func journalSource(name string, entries, maxBytes int, filter string) Source {
	return Source{Name: name, MaxBytes: maxBytes, IsLog: true, Read: func(ctx context.Context) (string, error) {
		out, err := run(ctx, "journalctl", journalArgs(entries, filter)...)
		content, incomplete := journalText(out, entries)
		switch {
		case err != nil:
			return content, err
		case content == "" && os.Geteuid() != 0:
			return "", errors.New("the journal shows this user no such entries; run trinas report as root")
		case content == "":
			return "", errors.New("the journal has no such entries")
		}
		return content, incomplete
	}}
}

// helperJournal returns the journal of trinas as the helper at socket sends it. An agent may not read the
// journal itself.
func helperJournal(socket string) Source {
	return Source{Name: "journal.txt", MaxBytes: LargeBytes, IsLog: true, Read: func(ctx context.Context) (string, error) {
		if socket == "" {
			return "", errors.New("the agent does not run as trinas.service, and has no access to the journal; run trinas report on that node")
		}
		conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
		if err != nil {
			return "", fmt.Errorf("trinas-journal.socket is not listening (%w); on that node, run systemctl restart trinas-journal.socket", err)
		}
		defer conn.Close()
		if err := conn.SetDeadline(time.Now().Add(helperWait)); err != nil {
			return "", err
		}
		var out strings.Builder
		_, err = io.Copy(&out, io.LimitReader(conn, maxOutputBytes))
		content, incomplete := journalText(out.String(), helperEntries)
		switch {
		case err != nil:
			return content, fmt.Errorf("the journal was not read to its end (%w); run trinas report on that node", err)
		case content == "":
			return "", errors.New("its helper has sent no entries; on that node, see journalctl -u 'trinas-journal@*'")
		}
		return content, incomplete
	}}
}

// journalText returns the entries in an output for journalArgs, the oldest first. The error says that the
// journal may have older ones.
func journalText(out string, entries int) (_ string, incomplete error) {
	lines := journalLines(out)
	if len(lines) >= entries || len(out) >= maxOutputBytes {
		incomplete = fmt.Errorf("it has only the newest %d entries", len(lines))
	}
	slices.Reverse(lines)
	return strings.Join(lines, ""), incomplete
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
