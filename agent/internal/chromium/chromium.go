// Package chromium drives a headless Chromium for tests, with the DevTools protocol
// (https://chromedevtools.github.io/devtools-protocol) over a pipe.
//
// Only tests may import it. It must never use the profile of the user's own browser.
//
// Floor 0.
package chromium

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"trinas/test/need"
)

// patience bounds each command, and each wait for the page.
const patience = time.Minute

// Tab is one tab of a browser of its own. Its methods fail the test on errors.
type Tab struct {
	t        testing.TB
	commands *os.File
	replies  *os.File
	reader   *bufio.Reader
	session  string
	lastID   int
}

type object = map[string]any

// Start starts a browser that lasts until the test ends. It does not check certificates. The test
// fails if a script throws an exception or violates the content security policy.
func Start(t testing.TB) *Tab {
	t.Helper()
	if _, err := exec.LookPath("chromium"); err != nil {
		need.Missing(t, "chromium is not installed")
	}
	theirCommands, commands := pipe(t)
	replies, theirReplies := pipe(t)
	cmd := exec.Command("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run",
		"--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-dev-shm-usage",
		"--hide-scrollbars", "--ignore-certificate-errors", "--remote-debugging-pipe", "--user-data-dir="+t.TempDir())
	cmd.ExtraFiles = []*os.File{theirCommands, theirReplies}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	theirReplies.Close()
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // with its children, which write to the profile
		_ = cmd.Wait()
	})
	tab := &Tab{t: t, commands: commands, replies: replies, reader: bufio.NewReader(replies)}
	var ids struct{ TargetID, SessionID string }
	tab.call("Target.createTarget", object{"url": "about:blank"}, &ids)
	tab.call("Target.attachToTarget", object{"targetId": ids.TargetID, "flatten": true}, &ids)
	tab.session = ids.SessionID
	tab.call("Runtime.enable", object{}, nil)
	tab.call("Log.enable", object{}, nil)
	tab.Emulate(Desktop)
	t.Cleanup(func() { _, _ = tab.eval("0") }) // reads the errors since the last command
	return tab
}

func pipe(t testing.TB) (r, w *os.File) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.Close()
		w.Close()
	})
	return r, w
}

func (tab *Tab) call(method string, params object, result any) {
	tab.t.Helper()
	if err := tab.try(method, params, result); err != nil {
		tab.t.Fatalf("chromium: %s: %v", method, err)
	}
}

// try sends a command and waits for its reply. Messages are JSON objects that end with a NUL.
func (tab *Tab) try(method string, params object, result any) error {
	tab.lastID++
	command := object{"id": tab.lastID, "method": method, "params": params}
	if tab.session != "" {
		command["sessionId"] = tab.session
	}
	raw, err := json.Marshal(command)
	if err == nil {
		_, err = tab.commands.Write(append(raw, 0))
	}
	_ = tab.replies.SetReadDeadline(time.Now().Add(patience))
	for err == nil {
		if raw, err = tab.reader.ReadBytes(0); err != nil {
			break
		}
		var message struct {
			ID     int
			Method string
			Params struct{ Entry struct{ Source string } }
			Result json.RawMessage
			Error  *struct{ Message string }
		}
		switch err = json.Unmarshal(raw[:len(raw)-1], &message); {
		case message.Method == "Runtime.exceptionThrown" || message.Params.Entry.Source == "security":
			tab.t.Errorf("the page has an error: %s", raw)
		case message.ID != tab.lastID:
		case message.Error != nil:
			return fmt.Errorf("%s", message.Error.Message)
		case result == nil:
			return nil
		default:
			return json.Unmarshal(message.Result, result)
		}
	}
	return err
}

// Open loads an address.
func (tab *Tab) Open(address string) {
	tab.t.Helper()
	tab.call("Page.navigate", object{"url": "about:blank"}, nil) // the address may differ only after its #
	tab.call("Page.navigate", object{"url": address}, nil)
}

// Eval runs a JavaScript expression in the page, and returns its value as a string.
func (tab *Tab) Eval(expression string) string {
	tab.t.Helper()
	value, err := tab.eval(expression)
	if err != nil {
		tab.t.Fatalf("%s: %v", expression, err)
	}
	return value
}

func (tab *Tab) eval(expression string) (string, error) {
	var reply struct {
		Result           struct{ Value, Description string }
		ExceptionDetails any
	}
	err := tab.try("Runtime.evaluate", object{"expression": "String(" + expression + ")"}, &reply)
	if err == nil && reply.ExceptionDetails != nil {
		err = fmt.Errorf("%s", reply.Result.Description)
	}
	return reply.Result.Value, err
}
