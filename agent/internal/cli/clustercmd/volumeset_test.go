package clustercmd

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/term"
	"trinas/replica/cluster"
)

// Goal: a setting that was changed through either request appears in the status and in trinas volume show.
func TestVolumeSet_Shown(t *testing.T) {
	a := agenttest.StartCluster(t, 1, clitest.RunAgent())[0]
	run := func(line, want string) string {
		t.Helper()
		out, err := clitest.Run(t, append(strings.Fields(line), "--socket", a.Config.Control.Socket)...)
		if err != nil || !strings.Contains(out, want) {
			t.Fatalf("trinas %s: %q, %v; want %q", line, out, err, want)
		}
		return out
	}
	run("volume create vm --json", `"trash": "3d"`)
	run("volume set vm --trash 1w --json", `"trash_sec": 604800`)
	run("volume show vm", "\ntrash: 7d\n")
	if shown, err := a.Client.Configure(t.Context(), "vm", cluster.TrashSetting, "90m"); err != nil || shown != "1h30m" {
		t.Errorf("the request for any setting: %q, %v", shown, err)
	}
	run("volume show vm --json", `"trash_sec": 5400`)
	if _, err := a.Client.Configure(t.Context(), "vm", cluster.MirrorPrefix+"1", "{}"); err == nil || !strings.Contains(err.Error(), `no setting "mirror/1"`) {
		t.Errorf("a key that is not in the table: %v", err)
	}
	run("volume set vm --trash off", "has no trash")
	if out := run("volume show vm --json", `"vm"`); strings.Contains(out, "trash") {
		t.Errorf("the status still has the trash: %s", out)
	}
}

// Goal: a row is all that trinas volume set needs for a new flag. The quota and the trash keep the
// requests that older agents know, and an invalid value stops all changes.
func TestVolumeSet_Requests(t *testing.T) {
	rows := append(cluster.AdminSettings(), cluster.AdminSetting{Key: "label", Default: "none"})
	for _, tt := range []struct {
		line, want string
		requests   []string
	}{
		{"vm --label red", "The setting label of volume vm is now RED\\n.\n", []string{`settings/label {"value":"red"}`}},
		{"vm --trash 2m --quota 1G", "Volume vm may use up to 1.0 GiB.\nVolume vm keeps removed disks for 2m.\n",
			[]string{`quota {"quota_bytes":1073741824}`, `trash {"keep_sec":120}`}},
		{"vm --label red --quota 1G --trash 3s", "error: trash of volume vm: the trash keeps disks for 1m to 366d", nil},
		{"vm --label red --quota much", "error: quota of volume vm", nil},
	} {
		received := make(chan string, 3)
		client := control.NewClient(clitest.StandIn(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // a short body fails the comparison
			received <- strings.TrimPrefix(r.URL.Path, "/v1/volumes/vm/") + " " + string(body)
			fmt.Fprint(w, `{"value":"RED\n"}`)
		}))
		defer client.Close()
		var out bytes.Buffer
		cmd := (&Commands{&base.Env{Out: term.NewScreen(&out), Client: func() *control.Client { return client }}}).volumeSet(rows)
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetArgs(strings.Fields(tt.line))
		if err := cmd.ExecuteContext(t.Context()); err != nil {
			fmt.Fprintf(&out, "error: %v", err)
		}
		var requests []string
		for len(received) > 0 {
			requests = append(requests, <-received)
		}
		if !strings.HasPrefix(out.String(), tt.want) || !slices.Equal(requests, tt.requests) {
			t.Errorf("%s: %q after %q, want %q after %q", tt.line, &out, requests, tt.want, tt.requests)
		}
	}
}
