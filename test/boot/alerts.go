package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"trinas/test/lab"
)

// installSendmail installs a stand-in for Postfix's sendmail, with the same permissions: only a
// set-group-ID program, or root with all capabilities, can write to its queue. The last command
// shows that it fails with the agent's privileges.
const installSendmail = `set -e
install -d -o nobody -g mail -m 730 /var/spool/standin
install -g mail -m 2755 /usr/bin/tee /usr/sbin/standin-postdrop
printf '%s\n' '#!/bin/sh' 'exec /usr/sbin/standin-postdrop -a /var/spool/standin/queue >/dev/null' >/usr/sbin/sendmail
chmod 755 /usr/sbin/sendmail
! setpriv --no-new-privs --bounding-set -all --inh-caps -all /usr/sbin/sendmail </dev/null
`

const removeSendmail = `rm -r /usr/sbin/sendmail /usr/sbin/standin-postdrop /var/spool/standin`

// alertWithin allows for alert.delay, and for a retry after a failure in an earlier part.
const alertWithin = 2 * time.Minute

// alerts shows that mail leaves the agent's sandbox under the packaged units.
func (t *trial) alerts(ctx context.Context) error {
	first := t.nodes[0]
	if err := checkSays(ctx, first, "/usr/sbin/sendmail is not installed"); err != nil {
		return err
	}
	if err := t.onAll(ctx, installSendmail); err != nil {
		return err
	}
	if _, err := first.Run(ctx, "trinas", "alert", "test", "--all"); err != nil {
		return err
	}
	if n := t.countMail(ctx, "test message from node"); n != len(t.nodes) {
		return fmt.Errorf("%d test messages are in the queues, want %d", n, len(t.nodes))
	}
	if err := checkSays(ctx, first, "by mail to root"); err != nil {
		return err
	}
	if err := t.alertOnStop(ctx, first); err != nil {
		return err
	}
	return errors.Join(t.onAll(ctx, removeSendmail), t.settled(ctx), t.allGoOn(ctx))
}

// alertOnStop stops a node's agent until another node has reported that.
func (t *trial) alertOnStop(ctx context.Context, m *lab.Machine) error {
	if _, err := m.Run(ctx, "systemctl", "stop", "trinas.socket"); err != nil {
		return err
	}
	began := time.Now()
	soon, cancel := context.WithTimeout(ctx, alertWithin)
	defer cancel()
	err := m.Await(soon, "a mail about its agent", func() error {
		if n := t.countMail(soon, "] WARNING: node "+m.Name+" is unreachable"); n != 1 {
			return fmt.Errorf("%d are in the queues", n)
		}
		return nil
	})
	if err != nil {
		return err
	}
	report(m.Name+": systemctl stop, to one mail from another node", time.Since(began), time.Minute)
	_, err = m.Run(ctx, "systemctl", "start", "trinas.socket", "trinas.service")
	return err
}

// checkSays is an error unless the line of trinas check about alerts has these words.
func checkSays(ctx context.Context, m *lab.Machine, words string) error {
	out, err := m.Run(ctx, "sh", "-c", "trinas check | grep ' alerts '")
	if err == nil && !strings.Contains(string(out), words) {
		err = fmt.Errorf("trinas check on %s does not say %q: %s", m.Name, words, out)
	}
	return err
}

// countMail counts the words in the queues of all nodes. A queue that is missing is empty.
func (t *trial) countMail(ctx context.Context, words string) (count int) {
	for _, m := range t.nodes {
		queue, _ := m.Run(ctx, "cat", "/var/spool/standin/queue")
		count += strings.Count(string(queue), words)
	}
	return count
}

// onAll runs a shell script on the cluster's nodes.
func (t *trial) onAll(ctx context.Context, script string) error {
	for _, m := range t.nodes {
		if _, err := m.Run(ctx, "sh", "-c", script); err != nil {
			return err
		}
	}
	return nil
}
