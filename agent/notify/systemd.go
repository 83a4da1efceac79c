// Package notify connects the agent to systemd. It reports readiness and status, pings the
// watchdog, and takes over the sockets that systemd passes in. Without systemd every call does
// nothing.
//
// It must never make the agent fail. A message that cannot be sent is only logged.
//
// Floor 1.
package notify

import (
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"

	"github.com/coreos/go-systemd/v22/activation"
	"github.com/coreos/go-systemd/v22/daemon"

	"trinas/replica/text"
)

// Systemd sends sd_notify(3) messages. The zero value is not usable; see New.
type Systemd struct{ log *slog.Logger }

// New returns a Systemd that logs what it cannot send to log.
func New(log *slog.Logger) *Systemd { return &Systemd{log: log} }

// Ready says that the agent has started.
func (s *Systemd) Ready() { s.send(daemon.SdNotifyReady) }

// Status says the agent's state in one line.
func (s *Systemd) Status(status string) { s.send("STATUS=" + text.Line(status)) }

// Stopping says that the agent is about to end.
func (s *Systemd) Stopping(status string) {
	s.send(daemon.SdNotifyStopping + "\nSTATUS=" + text.Line(status))
}

// Alive tells the watchdog (WatchdogSec= of the unit) that the agent does its work: to be called at
// least twice in that time, and only when it is true.
func (s *Systemd) Alive() { s.send(daemon.SdNotifyWatchdog) }

func (s *Systemd) send(state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		s.log.Warn("systemd was not told: check NOTIFY_SOCKET", "event", "systemd-deaf", "cause", err)
	}
}

// Supervised reports whether systemd has started this process as a service's (SYSTEMD_EXEC_PID,
// systemd.exec(5)), and so may start it again when it is killed.
func Supervised() bool { return os.Getenv("SYSTEMD_EXEC_PID") == strconv.Itoa(os.Getpid()) }

// Awaited reports whether systemd waits to hear from this process (Type=notify), which it has started: it is the
// agent of the unit, and no command that somebody runs in a service.
func Awaited() bool { return Supervised() && os.Getenv("NOTIFY_SOCKET") != "" }

// Listeners returns the listening sockets that systemd handed over under name (FileDescriptorName=
// of the socket unit), in the unit's order. Sockets of other names are closed. It clears the environment
// variables that announce the sockets, so only the first call can find any.
func Listeners(name string) (found []net.Listener, err error) {
	for given, files := range activation.FilesWithNames() {
		for _, f := range files {
			if given == name && err == nil {
				l, failed := net.FileListener(f)
				if failed != nil {
					err = fmt.Errorf("socket %q from systemd: %w: check the socket unit", name, failed)
				} else {
					found = append(found, l)
				}
			}
			f.Close() // FileListener has made its own copy
		}
	}
	if err != nil {
		closeAll(found)
		return nil, err
	}
	return found, nil
}

// Listener is Listeners for a unit with one socket; nil: systemd handed over none.
func Listener(name string) (net.Listener, error) {
	found, err := Listeners(name)
	if len(found) == 0 {
		return nil, err
	}
	closeAll(found[1:])
	return found[0], nil
}

func closeAll(listeners []net.Listener) {
	for _, l := range listeners {
		l.Close()
	}
}
