package alert

import (
	"encoding/json"
	"fmt"
	"mime"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/problem"
	"trinas/replica"
	"trinas/replica/text"
)

// These bounds keep every line of a mail below 998 bytes (RFC 5322 §2.1.1), even when encoded.
const (
	maxSubjectBytes = 200
	maxLineBytes    = 800
)

// Message is one alert. A configured command gets it as JSON, so fields are never changed.
type Message struct {
	Cluster  string            `json:"cluster"`
	Node     string            `json:"node"` // the sender
	Time     time.Time         `json:"time"`
	Verdict  replica.Verdict   `json:"verdict"`
	Previous replica.Verdict   `json:"previous,omitempty"` // of the last message; "" in a test
	Problems []replica.Problem `json:"problems"`           // the worst ones, worst first
	More     int               `json:"more_problems"`      // how many are left out
	Test     bool              `json:"test"`
	// New has problems that the last message lacked. Problems may have them too.
	New   []replica.Problem `json:"new_problems,omitempty"`
	Muted int               `json:"muted_problems,omitempty"` // how many an admin has muted
	// Drill means that a drill is running or has just ended, and may be the cause.
	Drill bool `json:"drill,omitempty"`
}

// isAboutNew reports whether new problems are the only reason for the message.
func (m Message) isAboutNew() bool { return len(m.New) > 0 && m.Previous.Code() == m.Verdict.Code() }

// listed returns the problems to show. The new ones come first if they are the reason for the message.
func (m Message) listed() (problems []replica.Problem, more int) {
	all := slices.Concat(m.Problems, m.New)
	if m.isAboutNew() {
		all = slices.Concat(m.New, m.Problems)
	}
	for _, p := range all {
		if !slices.Contains(problems, p) {
			problems = append(problems, p)
		}
	}
	return problems, max(0, len(m.Problems)+m.More-len(problems))
}

// subject returns a summary in one line, without control characters.
func (m Message) subject() string {
	summary := fmt.Sprintf("%s: no problems", m.Verdict)
	if m.Muted > 0 {
		summary += fmt.Sprintf(", except for %d muted", m.Muted)
	}
	switch problems, more := m.listed(); {
	case m.Test:
		summary = "test message from node " + m.Node
	case len(problems) > 0:
		summary = fmt.Sprintf("%s: %s", m.Verdict, problems[0].Text)
		if more += len(problems) - 1; more > 0 {
			summary += fmt.Sprintf(" (and %d more)", more)
		}
	}
	if m.Drill {
		summary = "during a drill: " + summary
	}
	return oneLine(fmt.Sprintf("[trinas %s] %s", m.Cluster, summary), maxSubjectBytes)
}

// body returns the text of the message.
func (m Message) body() string {
	var b strings.Builder
	line := func(format string, args ...any) {
		b.WriteString(oneLine(fmt.Sprintf(format, args...), maxLineBytes) + "\n")
	}
	switch {
	case m.Test:
		line("This is a test. The health of the trinas cluster %s is %s.", m.Cluster, m.Verdict)
	case m.isAboutNew():
		line("The trinas cluster %s has a new problem, which is listed first. Its health is %s.", m.Cluster, m.Verdict)
	case m.Previous.Code() == m.Verdict.Code():
		line("The health of the trinas cluster %s is %s.", m.Cluster, m.Verdict)
		line("This replaces the messages that nodes sent while they were cut off from each other.")
	default:
		line("The health of the trinas cluster %s has changed from %s to %s.", m.Cluster, m.Previous, m.Verdict)
	}
	if m.Drill {
		line("A drill (trinas drill) is running or has just ended, and may be the cause.")
	}
	line("")
	problems, more := m.listed()
	for _, p := range problems {
		line("%-8s  %s", strings.TrimLeft(string(p.Severity), "~"), p.Text) // mail(1) would run "~!COMMAND"
		line("%8s  next: %s", "", p.Next)
	}
	if m.Muted > 0 {
		line("Muted problems are not listed here: %d.", m.Muted)
	}
	if len(problems) == 0 && m.Muted == 0 {
		line("There are no problems.")
	} else if more > 0 {
		line("There are %d more problems.", more)
	}
	line("")
	if slices.ContainsFunc(m.Problems, problem.NoMajority.Matches) {
		line("If the other nodes are running and only cut off, they send their own message.")
	}
	line("Sent by node %s at %s.", m.Node, m.Time.Format("2006-01-02 15:04:05 -0700"))
	line(`For the present state, run "trinas health". For the history, run "trinas events".`)
	return b.String()
}

// mail returns the message as input for sendmail(1), which adds the sender and the message ID.
func (m Message) mail(recipients []string) string {
	return strings.Join([]string{
		"To: " + strings.Join(recipients, ",\n "),
		"Subject: " + mime.QEncoding.Encode("utf-8", m.subject()),
		"Date: " + m.Time.Format(time.RFC1123Z),
		"Auto-Submitted: auto-generated", // RFC 3834: no vacation replies
		"MIME-Version: 1.0",
		"Content-Type: text/plain; charset=utf-8",
		"Content-Transfer-Encoding: 8bit",
		"",
		m.body(),
	}, "\n")
}

// environment returns the variables for a configured command.
func (m Message) environment() []string {
	if m.Problems == nil {
		m.Problems = []replica.Problem{}
	}
	raw, _ := json.Marshal(m) // no field can fail to be encoded
	return []string{
		"TRINAS_VERDICT=" + text.Line(string(m.Verdict)),
		"TRINAS_SUBJECT=" + m.subject(),
		"TRINAS_JSON=" + string(raw),
	}
}

// oneLine escapes the control characters in s, and shortens it to about maxBytes.
func oneLine(s string, maxBytes int) string {
	if s = text.Line(s); len(s) > maxBytes {
		return strings.ToValidUTF8(s[:maxBytes], "") + "..."
	}
	return s
}
