package power

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"
)

const (
	// announcementTime is how long an announcement counts. After that, systemd would have forced the power off.
	announcementTime = 30 * time.Minute
	// siteSpread is how much later than this host the others may begin the site's shutdown. By default, NUT's
	// primary follows its secondaries within about 20 s.
	siteSpread = 45 * time.Second
)

// Announcement is the path of an empty file, whose time is that at which a shutdown began. It lies beside the control
// socket. So it never waits for the agent, outlasts its restart, and ends with /run.
type Announcement string

// OfHost returns the announcement of trinas-announce.service.
func OfHost(socket string) Announcement { return Announcement(socket + ".host-shutdown") }

// OfSite returns the announcement of trinas shutdown.
func OfSite(socket string) Announcement { return Announcement(socket + ".site-shutdown") }

// Announced implements replica.Options.HostShutdown for the agent with the given control socket.
func Announced(socket string) (begun, othersFollow bool) {
	return OfHost(socket).isWithin(announcementTime) || OfSite(socket).isWithin(announcementTime), OfSite(socket).isWithin(siteSpread)
}

// Publish creates or renews the announcement. It follows no link, because the directory belongs to the agent's user.
func (a Announcement) Publish() error {
	if err := a.Withdraw(); err != nil {
		return err
	}
	f, err := os.OpenFile(string(a), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // no agent has run since the boot
	} else if err != nil {
		return fmt.Errorf("announce the shutdown: %w", err)
	}
	return f.Close()
}

// Withdraw removes the announcement, if there is one.
func (a Announcement) Withdraw() error {
	if err := os.Remove(string(a)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("withdraw the announcement of a shutdown: %w", err)
	}
	return nil
}

func (a Announcement) isWithin(age time.Duration) bool {
	info, err := os.Lstat(string(a))
	return err == nil && time.Since(info.ModTime()).Abs() < age // the clock may have been set back
}
