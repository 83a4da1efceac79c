package alert

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"mime"
	"net"
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/replica"
)

// oddText would add headers, end a mail early or run a command if it were not treated as text.
const oddText = "gäst\r\nBcc: someone\n\n.\n$(touch x) `id` \x00\xff"

func oddMessage() Message {
	return Message{Cluster: oddText, Node: "n1", Time: time.Now(), Verdict: replica.Critical, Previous: replica.OK, More: 2,
		Problems: []replica.Problem{{Severity: replica.Critical, Text: oddText + strings.Repeat("ü", 2000), Next: "start n2"}}}
}

// script writes a shell script, which works in dir.
func script(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte("#!/bin/sh\ncd '"+dir+"'\n"+text+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func read(t *testing.T, dir, name string) string {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

// served puts a channel behind a socket, as trinas-alert.service does.
func served(t *testing.T, channel Channel) Service {
	path := filepath.Join(t.TempDir(), "s")
	socket, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- Serve(t.Context(), socket, func() Channel { return channel }) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return Service(path)
}

// Goal: sendmail gets a well-formed mail for the configured recipients, whatever the names in it.
func TestSend_Mail(t *testing.T) {
	dir := t.TempDir()
	sendmail := script(t, dir, "sendmail", `echo "$@" >args; cat >mail`)
	service := served(t, Local{Config: config.Alert{Mail: "root, ops@example.com"}, Sendmail: sendmail})
	if target, err := service.Send(t.Context(), oddMessage()); err != nil || target != "mail to root, ops@example.com" {
		t.Fatalf("%q, %v", target, err)
	}
	if args := read(t, dir, "args"); args != "-i -Ftrinas root ops@example.com\n" {
		t.Errorf("arguments: %q", args)
	}
	raw := read(t, dir, "mail")
	for line := range strings.Lines(raw) {
		if len(line) > 998 || strings.ContainsAny(line, "\r\x00") || line == ".\n" {
			t.Errorf("line %q", line)
		}
	}
	parsed, err := mail.ReadMessage(strings.NewReader(raw))
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"Auto-Submitted", "Content-Transfer-Encoding", "Content-Type", "Date", "Mime-Version", "Subject", "To"}
	if got := slices.Sorted(maps.Keys(parsed.Header)); !slices.Equal(got, want) {
		t.Errorf("headers: %q", got)
	}
	subject, err := new(mime.WordDecoder).DecodeHeader(parsed.Header.Get("Subject"))
	if err != nil || !strings.HasPrefix(subject, `[trinas gäst\r\nBcc:`) || !strings.Contains(subject, "] CRITICAL: gäst") {
		t.Errorf("subject: %q, %v", subject, err)
	}
	body, _ := io.ReadAll(parsed.Body)
	for _, words := range []string{"has changed from OK to CRITICAL", "next: start n2", "2 more problems", "Sent by node n1"} {
		if !strings.Contains(string(body), words) {
			t.Errorf("the text lacks %q: %s", words, body)
		}
	}
}

// Goal: a command replaces the mail and gets the message as data. It may leave a process behind.
func TestSend_Command(t *testing.T) {
	dir := t.TempDir()
	command := script(t, dir, "hook", `cat >text; printf %s "$TRINAS_JSON" >json; printf %s "$TRINAS_VERDICT $TRINAS_SUBJECT" >subject; sleep 1 &`)
	m := oddMessage()
	local := Local{Config: config.Alert{Mail: "root", Command: command}, Sendmail: script(t, dir, "sendmail", "exit 1")}
	if target, err := local.Send(t.Context(), m); err != nil || target != "alert.command" {
		t.Fatalf("%q, %v", target, err)
	}
	var got Message
	if err := json.Unmarshal([]byte(read(t, dir, "json")), &got); err != nil || got.Previous != replica.OK || !strings.HasPrefix(got.Cluster, "gäst\r\n") {
		t.Errorf("%+v, %v", got, err)
	}
	if read(t, dir, "text") != m.body() || read(t, dir, "subject") != "CRITICAL "+m.subject() {
		t.Errorf("it got %q and %q", read(t, dir, "subject"), read(t, dir, "text"))
	}
}

// Goal: every failure is one short line with its cause, and Check finds what it can in advance.
func TestChannel_Failures(t *testing.T) {
	dir, stopped := t.TempDir(), t.TempDir()
	script(t, stopped, "postfix", "echo not running; exit 1")
	root := config.Alert{Mail: "root"}
	for _, tt := range []struct {
		channel     Channel
		check, send string // part of the error; "": none
	}{
		{Local{}, "", "turned off"},
		{Local{Config: root}, "not started by trinas.service", "not started by trinas.service"},
		{Local{Config: root, Sendmail: filepath.Join(dir, "none")}, "apt install postfix", "apt install postfix"},
		{Local{Config: root, Sendmail: script(t, dir, "sendmail", "echo queue; echo full >&2; exit 75")}, "", "exit status 75: queue; full"},
		{Local{Config: root, Sendmail: script(t, stopped, "sendmail", "")}, "not running", ""},
		{served(t, Local{Config: config.Alert{Command: "yes | head -c 1000000; exit 3 # secret"}}), "", "alert.command: exit status 3: y; y"},
		{Service(filepath.Join(dir, "none")), "enable --now trinas-alert.socket", "enable --now trinas-alert.socket"},
	} {
		judge := func(want string, err error) {
			if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) ||
				len(err.Error()) > 1000 || strings.Contains(err.Error(), "\n") || strings.Contains(err.Error(), "secret")) {
				t.Errorf("%+v: %v, want %q", tt.channel, err, want)
			}
		}
		_, err := tt.channel.Check(t.Context())
		judge(tt.check, err)
		_, err = tt.channel.Send(t.Context(), oddMessage())
		judge(tt.send, err)
	}
}

// Goal: when the agent gives up, the service kills the command and its children, so that they do
// not deliver what the next node sends. Method: a child holds a pipe open until it dies.
func TestService_AgentGivesUp(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	service := served(t, Local{Config: config.Alert{Command: "sleep 600 >'" + pipe + "' & wait"}})
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	sent := make(chan error)
	go func() {
		_, err := service.Send(ctx, oddMessage())
		sent <- err
	}()
	held, err := os.Open(pipe)
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	if giveUp(); <-sent == nil {
		t.Error("the delivery has succeeded")
	}
	_ = held.SetReadDeadline(time.Now().Add(sendTimeout * 2 / 3))
	if _, err := held.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the child is still running: %v", err)
	}
}
