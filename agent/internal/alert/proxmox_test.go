package alert

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/config"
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
	const works = "cat >input"
	for name, c := range map[string]struct {
		perl, mail     string
		files          map[string]string
		target, mailed string
	}{
		"the default":       {works, "root", nil, proxmoxTarget, ""},
		"a further address": {works, "root, ops@example.com", nil, proxmoxTarget + ", and mail to ops@example.com", "ops@example.com"},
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
