package hostcmd

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/alert"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
	"trinas/test/need"
)

// recordedAlerts reads the messages that the test's command has appended to a file.
func recordedAlerts(file string) (messages []alert.Message) {
	raw, _ := os.ReadFile(file) // missing before the first message
	for line := range strings.Lines(string(raw)) {
		var m alert.Message
		if json.Unmarshal([]byte(line), &m) == nil && !m.Test {
			messages = append(messages, m)
		}
	}
	return messages
}

func mentions(problems []replica.Problem, text string) bool {
	raw, _ := json.Marshal(problems)
	return strings.Contains(string(raw), text)
}

// Goal: real agents report the loss of the sender, the loss of the majority and the recovery, each
// once. Method: a command that records its messages. A busy machine may cause further changes, such as
// a warning about a slow disk. Only a change of the verdict is sent, so that warning can be the last.
func TestAlerts(t *testing.T) {
	need.LongRun(t) // waits for the alerts of real agents
	t.Parallel()
	file := filepath.Join(t.TempDir(), "alerts")
	run := func(ctx context.Context, c config.Config) error {
		c.Alert.Command = `printf '%s\n' "$TRINAS_JSON" >>'` + file + `'`
		c.Alert.Delay, c.Alert.Interval = config.Duration(4*time.Second), 0
		return clitest.RunAgent()(ctx, c)
	}
	agents := agenttest.StartCluster(t, 3, run)
	n3 := agents[2]
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the messages: %+v", recordedAlerts(file))
		}
	})
	var noticed time.Time // an earlier message need not name the problem
	await := func(verdict replica.Verdict, sender, problem string) {
		t.Helper()
		agenttest.WaitFor(t, n3.Client, "message "+string(verdict), func(control.Status) bool {
			all := append([]alert.Message{{}}, recordedAlerts(file)...)
			last := all[len(all)-1]
			return last.Verdict == verdict && strings.HasPrefix(last.Node, sender) && (mentions(last.Problems, problem) || last.Time.Before(noticed))
		})
	}
	stop := func(a agenttest.Agent) {
		t.Helper()
		if err := a.Stop(); err != nil {
			t.Fatal(err)
		}
	}
	agenttest.WaitFor(t, n3.Client, "health", func(st control.Status) bool {
		all := recordedAlerts(file)
		return st.Health.Verdict == replica.OK && (len(all) == 0 || all[len(all)-1].Verdict == replica.OK)
	})
	if r := runCheck(t, n3.Config); !r.has("alerts", "ok", "alert.command") {
		t.Errorf("%+v", r.Checks)
	}

	stop(agents[0])
	const n1Lost = "node n1 is unreachable"
	for _, a := range agents[1:] {
		agenttest.WaitFor(t, a.Client, "loss of n1", func(st control.Status) bool { return mentions(st.Health.Problems, n1Lost) })
	}
	noticed = time.Now()
	await(replica.Warning, "n", n1Lost)
	out, err := clitest.Run(t, "alert", "test", "--all", "--socket", n3.Config.Control.Socket)
	want := "n1  failed  n1 is unreachable; start it, or repair its network\nn2  sent    alert.command\nn3  sent    alert.command\n"
	if raw, _ := os.ReadFile(file); err != base.ExitStatus(1) || out != want || strings.Count(string(raw), `"test":true`) != 2 {
		t.Errorf("trinas alert test: %v\n%s%s", err, out, raw)
	}
	stop(agents[1])
	await(replica.Critical, "n3", "no-majority")
	agenttest.Start(t, agents[0].Config, run)
	agenttest.Start(t, agents[1].Config, run)
	await(replica.OK, "n", "")

	previous := replica.OK
	for _, m := range recordedAlerts(file) {
		if m.Verdict == previous {
			t.Errorf("a message was repeated: %+v", recordedAlerts(file))
		}
		previous = m.Verdict
	}
}

// Goal: an agent that systemd has not started sends no mail, and both commands say so.
func TestAlerts_NoMailWithoutUnit(t *testing.T) {
	n1 := agenttest.StartCluster(t, 1, clitest.RunAgent())[0]
	const why = "not started by trinas.service"
	if out, err := clitest.Run(t, "alert", "test", "--json", "--socket", n1.Config.Control.Socket); err != base.ExitStatus(1) || !strings.Contains(out, why) {
		t.Errorf("%s, %v", out, err)
	}
	if r := runCheck(t, n1.Config); !r.has("alerts", "warning", why) {
		t.Errorf("%+v", r.Checks)
	}
}
