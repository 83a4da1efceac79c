package alert

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"trinas/agent/internal/program"
	"trinas/replica"
)

// This file finds out what Proxmox's targets have done with a notification. Its library returns success in any case,
// so its log, with one line for each target, is the only evidence (proxmox-notify, Bus::send).

const notificationsAdvice = "see Datacenter > Notifications, then run trinas alert test"

var (
	targetNotified = regexp.MustCompile("notified via target `([^`]+)`")
	targetFailed   = regexp.MustCompile("could not notify via target .*")
)

// outcome returns the target in words and the error of a notification that has printed this log.
func (p Proxmox) outcome(ctx context.Context, m Message, log string) (target string, err error) {
	var notified []string
	for _, line := range targetNotified.FindAllStringSubmatch(log, -1) {
		notified = append(notified, line[1])
	}
	names := oneLine(strings.Join(notified, ", "), maxOutputBytes)
	failures := oneLine(strings.Join(targetFailed.FindAllString(log, -1), ", and "), maxOutputBytes)
	switch {
	case failures != "" && names != "":
		return proxmoxTarget, partialError{fmt.Errorf("%s reached %s, but %s; %s", proxmoxTarget, names, failures, notificationsAdvice)}
	case failures != "":
		return proxmoxTarget, fmt.Errorf("%s: %s; %s", proxmoxTarget, failures, notificationsAdvice)
	case names != "":
		return proxmoxTarget + " (" + names + ")", nil
	case !p.printsLog(ctx):
		return proxmoxTarget + " (unconfirmed: see the journal)", nil
	case m.Test || m.Verdict == replica.Critical:
		return proxmoxTarget, fmt.Errorf("%s: no matcher passes the severity %s to an enabled target; %s", proxmoxTarget, m.severity(), notificationsAdvice)
	}
	return proxmoxTarget + " (no target takes this severity)", nil // an admin may want only errors
}

// printsLog reports whether the library is known to log to standard error. Versions 0.8.10 to 0.9.2 use only the journal.
func (p Proxmox) printsLog(ctx context.Context) bool {
	out, err1 := run(ctx, program.Command{Name: p.path("usr/bin/dpkg-query"), Args: []string{"-W", "-f=${Version}", "libpve-rs-perl"},
		Limit: checkTimeout})
	v := make([]int, 3)
	_, err2 := fmt.Sscanf(out, "%d.%d.%d", &v[0], &v[1], &v[2])
	return errors.Join(err1, err2) == nil && (slices.Compare(v, []int{0, 8, 10}) < 0 || slices.Compare(v, []int{0, 9, 2}) > 0)
}
