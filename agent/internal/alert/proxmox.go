package alert

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"trinas/agent/internal/program"
	"trinas/replica"
)

// This file hands alerts to Proxmox, through plugin/Trinas/Notify.pm.

const (
	// proxmoxTimeout leaves half of sendTimeout for the mail that follows a failure.
	proxmoxTimeout = sendTimeout / 2

	proxmoxTarget = "Proxmox's notifications"
	templateDir   = "usr/share/pve-manager/templates/default"
)

// Proxmox is the root directory of a host that may run Proxmox VE. "" stands for none.
type Proxmox string

func (p Proxmox) path(name string) string { return filepath.Join(string(p), name) }

func (p Proxmox) has(name string) bool {
	_, err := os.Stat(p.path(name))
	return p != "" && err == nil
}

var (
	rootAlias   = regexp.MustCompile(`(?im)^root\s*:`)
	mailForward = regexp.MustCompile(`^\s*"?\|\S*/proxmox-mail-forward"?\s*$`)
)

// takesRootMail reports whether a notification can replace a mail to root: Proxmox has our template, and it
// is the only recipient of root's mail.
func (p Proxmox) takesRootMail() bool {
	if !p.has(templateDir+"/test-subject.txt.hbs") || !p.has(templateDir+"/trinas-subject.txt.hbs") {
		return false
	}
	// A missing file forwards nothing.
	aliases, _ := os.ReadFile(p.path("etc/aliases"))
	forward, _ := os.ReadFile(p.path("root/.forward"))
	return !rootAlias.Match(aliases) && mailForward.Match(forward)
}

// severity is that of a notification. A test is a warning, so that it passes the matchers for real alerts.
func (m Message) severity() string {
	switch {
	case m.Test || m.Verdict == replica.Warning:
		return "warning"
	case m.Verdict == replica.Critical:
		return "error"
	}
	return "info"
}

// notify sends a message as a notification. A target's failure is no error here: see outcome.
func (p Proxmox) notify(ctx context.Context, m Message) (log string, err error) {
	return p.call(ctx, "notify", map[string]string{"severity": m.severity(), "subject": m.subject(), "body": m.body()})
}

// record adds the changes to the cluster log, if this is a node of Proxmox.
func (p Proxmox) record(ctx context.Context, changes []Change) error {
	if !p.has("usr/share/perl5/PVE/Cluster.pm") {
		return nil
	}
	var entries []map[string]string
	for _, c := range changes {
		priority, line := "warning", fmt.Sprintf("%s: %s; next: %s", c.Severity, c.Text, c.Next)
		if c.Ended {
			priority, line = "info", "no longer reported: "+c.Text
		} else if c.Severity == replica.Critical {
			priority = "err"
		}
		entries = append(entries, map[string]string{"priority": priority, "text": oneLine("trinas: "+line, maxLineBytes)})
	}
	_, err := p.call(ctx, "write_log", entries)
	return err
}

// call runs a function of Trinas::Notify, and returns its output.
func (p Proxmox) call(ctx context.Context, function string, input any) (string, error) {
	raw, err := json.Marshal(input)
	if err != nil {
		return "", err
	}
	return run(ctx, program.Command{Name: p.path("usr/bin/perl"), Args: []string{"-MTrinas::Notify", "-e", "Trinas::Notify::" + function + "()"},
		Input: bytes.NewReader(raw), Env: []string{"PVE_LOG=info"}, Limit: proxmoxTimeout})
}
