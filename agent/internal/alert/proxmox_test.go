package alert

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/internal/program"
	"trinas/replica"
)

// proxmoxHost returns a root directory as Proxmox sets it up, with further files. Its perl runs the given script.
func proxmoxHost(t *testing.T, perl string, more map[string]string) (Local, string) {
	dir := t.TempDir()
	files := map[string]string{
		templateDir + "/test-subject.txt.hbs": "", templateDir + "/trinas-subject.txt.hbs": "", "usr/share/perl5/PVE/Cluster.pm": "",
		"root/.forward": "|/usr/libexec/proxmox-mail-forward\n", "etc/aliases": "postmaster: root\n", "usr/bin/perl": "",
	}
	maps.Copy(files, more)
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	script(t, dir, "usr/bin/perl", perl)
	return Local{Config: config.Alert{Mail: "root"}, Sendmail: script(t, dir, "sendmail", `echo "$@" >mailed`), Proxmox: Proxmox(dir)}, dir
}

// Goal: root's mail becomes a notification only if Proxmox alone would get it, and mail follows a failure.
func TestSend_Proxmox(t *testing.T) {
	const works, proxmox = "echo '" + notifiedLine + "' >&2", proxmoxTarget + " (chat)"
	for name, c := range map[string]struct {
		perl, mail     string
		files          map[string]string
		target, mailed string
	}{
		"the default":       {works, "root", nil, proxmox, ""},
		"a further address": {works, "root, ops@example.com", nil, proxmox + ", and mail to ops@example.com", "ops@example.com"},
		"another address":   {works, "ops@example.com", nil, "mail to ops@example.com", "ops@example.com"},
		"an alias":          {works, "root", map[string]string{"etc/aliases": "root: ops@example.com\n"}, "mail to root", "root"},
		"a forward":         {works, "root", map[string]string{"root/.forward": "|/usr/bin/proxmox-mail-forward\nops@example.com\n"}, "mail to root", "root"},
		"no pmxcfs":         {"echo refused; exit 2", "root", nil, "mail to root, because " + proxmoxTarget + " failed: exit status 2: refused", "root"},
	} {
		channel, dir := proxmoxHost(t, c.perl, c.files)
		channel.Config.Mail = c.mail
		target, err := served(t, channel).Send(t.Context(), oddMessage())
		args, _ := os.ReadFile(filepath.Join(dir, "mailed"))
		if mailed := strings.TrimSpace(strings.TrimPrefix(string(args), "-i -Ftrinas")); err != nil || target != c.target || mailed != c.mailed {
			t.Errorf("%s: the target is %q, and %q got a mail: %v", name, target, mailed, err)
		}
	}
}

// Goal: notifications and the cluster log get the real severity, and each entry of the log is one line.
func TestProxmox_Severity(t *testing.T) {
	channel, dir := proxmoxHost(t, "cat >input", nil)
	service := served(t, channel)
	for verdict, want := range map[replica.Verdict]string{replica.OK: "info", replica.Warning: "warning", replica.Critical: "error"} {
		var got struct{ Severity string }
		_, err := service.Send(t.Context(), Message{Verdict: verdict})
		if err = errors.Join(err, json.Unmarshal([]byte(read(t, dir, "input")), &got)); err != nil || got.Severity != want {
			t.Errorf("%s has the severity %q: %v", verdict, got.Severity, err)
		}
	}
	p := oddMessage().Problems[0]
	var got []struct{ Priority, Text string }
	err := errors.Join(service.Record(t.Context(), []Change{{p, false}, {p, true}}), json.Unmarshal([]byte(read(t, dir, "input")), &got))
	if err != nil || len(got) != 2 || got[0].Priority != "err" || got[1].Priority != "info" || strings.ContainsAny(got[0].Text+got[1].Text, "\n\x00") {
		t.Errorf("%+v: %v", got, err)
	}
}

const notifiedLine = "INFO: notified via target `chat`\n"

// Goal: a notification counts as sent only as far as Proxmox's log says so.
func TestSend_ProxmoxTargets(t *testing.T) {
	const failed = "ERROR: could not notify via target `office`: refused\n"
	critical, warning := Message{Verdict: replica.Critical}, Message{Verdict: replica.Warning}
	for name, c := range map[string]struct {
		log, version, mail string
		message            Message
		says               string
		fails, partial     bool
	}{
		"the only target":    {failed, "0.9.3", "root", warning, "`office`: refused", true, false},
		"a deleted target":   {"ERROR: could not notify via target 'x', it does not exist", "0.9.3", "root", warning, "not exist", true, false},
		"one of many":        {strings.Repeat(notifiedLine, 20) + failed, "0.9.3", "root", warning, "`office`: refused", true, true},
		"a further address":  {failed, "0.9.3", "root, ops@example.com", warning, "`office`: refused", true, true},
		"no matcher":         {"", "0.10.1", "root", critical, "no matcher", true, false},
		"a disabled target":  {"INFO: skipping disabled target 'x'", "0.8.9", "root", Message{Test: true}, "no matcher", true, false},
		"only errors wanted": {"", "0.9.3", "root", warning, "no target", false, false},
		"a silent version":   {"", "0.9.2", "root", critical, "unconfirmed", false, false},
	} {
		channel, dir := proxmoxHost(t, "cat log >&2", map[string]string{"log": c.log})
		script(t, dir, "usr/bin/dpkg-query", "echo "+c.version)
		channel.Config.Mail = c.mail
		said, err := served(t, channel).Send(t.Context(), c.message)
		if err != nil {
			said = err.Error()
		}
		if !strings.Contains(said, c.says) || (err != nil) != c.fails || isPartial(err) != c.partial {
			t.Errorf("%s: %s: %#v", name, said, err)
		}
	}
}

// Goal: the mail that follows a target's hang does not hide it.
func TestSend_ProxmoxHangs(t *testing.T) {
	channel, dir := proxmoxHost(t, "", nil)
	_, hang := run(t.Context(), program.Command{Name: "sleep", Args: []string{"600"}, Limit: time.Millisecond})
	if _, err := channel.mailInstead(t.Context(), oddMessage(), hang); !isPartial(err) || read(t, dir, "mailed") == "" {
		t.Error(err)
	}
}

// Goal: if one of several targets fails, every node tries, the repetitions end, and health reports it until a test succeeds.
func TestMonitor_PartialDelivery(t *testing.T) {
	simulate(t, "a b c", func(c *testCluster) {
		c.set("a b c", func(n *testNode) { n.sendErr = partialError{errors.New("refused")} })
		sender := c.node("a").monitor
		for i, verdict := range []replica.Verdict{replica.Warning, replica.Critical} {
			c.setFault("a", verdict)
			c.expect(time.Hour)
			attempts := 0
			c.set("a b c", func(n *testNode) { attempts += n.attempts })
			if attempts != 4+i || len(sender.Problems()) != 1 {
				t.Errorf("%s: after %d attempts: %v", verdict, attempts, sender.Problems())
			}
		}
		c.set("a", func(n *testNode) { n.sendErr = nil })
		if sender.Test(c.t.Context()); len(sender.Problems()) > 0 {
			t.Error("the problem remains after a test")
		}
	})
}
