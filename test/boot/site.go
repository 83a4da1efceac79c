package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/test/internal/wait"
	"trinas/test/lab"
)

// This file sets up four hosts with one /etc/pve, HA and a UPS. The cases are in ups.go.

const (
	sitePart     = "site"
	sitePackages = "systemd-sysv,dbus,nut-server,nut-client"
	// siteHook keeps NUT from starting at a boot. It only unpacks apcupsd, which conflicts with NUT.
	siteHook = `cd "$1" && rm -r etc/systemd/system/*.wants/nut* && APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get -qq download apcupsd &&
dpkg-deb --fsys-tarfile apcupsd_*.deb | tar -x ./etc/apcupsd && rm apcupsd_*.deb`
	// siteTimeout is below node.shutdown_wait and node.startup_wait, so that no case passes by waiting for those.
	siteTimeout = 4 * time.Minute
	powerPage   = "docs/power.md"
)

// site runs steps on the hosts. After the first error, its methods do nothing.
type site struct {
	ctx      context.Context // of the part
	machines *lab.Machines
	err      error
	pastSize int // bytes of the events that belong to earlier cases
}

func (t *trial) site(ctx context.Context) error {
	dir := filepath.Join(t.repo.dir, "site")
	s := &site{ctx: ctx, machines: t.machines}
	s.err = errors.Join(t.installProxmox(ctx, t.machines.List...), os.CopyFS(dir, os.DirFS("test/boot/site")))
	for _, m := range t.machines.List {
		s.err = errors.Join(s.err, t.addRepository(ctx, m))
	}
	s.run(allHosts, "sh "+filepath.Join(dir, "install.sh"))
	for _, c := range []struct {
		name string
		run  func()
	}{
		{"four hosts with HA and guests", s.setUp},
		{"on battery, NUT shuts all hosts down", s.onBattery},
		{"n1 boots alone, and starts its local guest", s.bootAlone},
		{"n4 stays off, and HA recovers its guest", s.recoverGuest},
		{"an older HA: shutdown --all, and its caller stays off", s.olderHA},
		{"apccontrol, and --timeout without quorum and agent", s.lastResort},
	} {
		began := time.Now()
		c.run()
		events := s.events()
		if s.err != nil {
			return fmt.Errorf("%s: %w\n%s", c.name, s.err, events)
		}
		s.pastSize += len(events)
		report(c.name, time.Since(began), 0)
	}
	return nil
}

// installWithAlerts makes an event of each alert, and of each problem in it. The delay is below the slowest guest's
// stop, and above the round of HA for which its master outlives the other hosts.
const installWithAlerts = `apt-get install -y -q trinas
cat >/etc/trinas/trinas.toml <<'END'
[alert]
delay = "15s"
interval = "5s"
command = '''{
	echo "$TRINAS_SUBJECT"
	case $TRINAS_SUBJECT in *"test message"*) ;; *) grep -E '^(WARNING|CRITICAL)' ;; esac
} | sed "s/^/$(date +%T) $(hostname): alert /" >>/shared/events'''
END
systemctl restart trinas`

func (s *site) setUp() {
	s.run("n1 n2 n3", installWithAlerts)
	s.run("n1", "trinas init --data-dir "+lab.MachineDataDir)
	s.await("n1", "systemctl show -P StatusText trinas | grep '3 of 3 nodes connected'")
	s.run("n1", `trinas volume create vms
for id in 101 102 103 104 201 204; do trinas image import vms images/$id/vm-$id-disk-0.raw /etc/hostname; done
systemctl start nut-driver@ups nut-server`)
	s.run("n4", installWithAlerts)
	s.await("n4", "trinas image list vms; rm /shared/stale-lock")
	s.run(allHosts, "echo '"+s.fromManual("SHUTDOWNCMD ")+"' >>/etc/nut/upsmon.conf; systemctl start nut-monitor pve-guests")
	s.awaitEvents("101 started", "102 started", "103 started", "104 started")
	s.await("n1", `test "$(upsc -c ups@n1 | wc -l)" = 4 && trinas health`)
}

// fromManual returns the first piece of code in the manual's text that begins so.
func (s *site) fromManual(prefix string) string {
	page, err := os.ReadFile(powerPage)
	code := regexp.MustCompile("`" + prefix + "[^`]*`").Find(page)
	if code == nil {
		s.err = errors.Join(s.err, err, fmt.Errorf("%s does not have %q", powerPage, prefix))
	}
	return strings.Trim(string(code), "`")
}

const allHosts = "n1 n2 n3 n4"

// each takes the named hosts in turn.
func (s *site) each(hosts string, do func(context.Context, *lab.Machine) error) {
	ctx, cancel := context.WithTimeout(s.ctx, siteTimeout)
	defer cancel()
	for _, m := range s.machines.List {
		if s.err == nil && strings.Contains(hosts, m.Name) {
			s.err = do(ctx, m)
		}
	}
}

func (s *site) boot(hosts string)     { s.each(hosts, s.machines.PowerOn) }
func (s *site) awaitOff(hosts string) { s.each(hosts, s.machines.AwaitOff) }

func (s *site) run(hosts, script string) {
	s.each(hosts, func(ctx context.Context, m *lab.Machine) error {
		_, err := m.Run(ctx, "sh", "-ec", script)
		return err
	})
}

// spawn starts a command that powers the hosts off.
func (s *site) spawn(hosts, command string) {
	s.run(hosts, "systemd-run -p DefaultDependencies=no "+command)
}

// await waits until a script succeeds.
func (s *site) await(hosts, script string) {
	s.each(hosts, func(ctx context.Context, m *lab.Machine) error {
		return s.poll(ctx, func() error {
			_, err := m.Run(ctx, "sh", "-ec", script)
			return err
		})
	})
}

// poll ends early if a stand-in reports a failure.
func (s *site) poll(ctx context.Context, holds func() error) error {
	for s.events(); s.err == nil; s.events() {
		err := holds()
		if err == nil {
			return nil
		}
		if wait.Sleep(ctx, time.Second) != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
	return s.err
}

// events returns those of the current case, and notes a failure among them.
func (s *site) events() string {
	raw, err := os.ReadFile(filepath.Join(s.machines.Shared(), "events"))
	events := string(raw[min(s.pastSize, len(raw)):])
	if strings.Contains(events, "FAILED") {
		err = errors.New("a guest or a watchdog has failed")
	}
	if s.err == nil {
		s.err = err
	}
	return events
}

// awaitEvents waits until the events of this case match each regular expression.
func (s *site) awaitEvents(patterns ...string) {
	ctx, cancel := context.WithTimeout(s.ctx, siteTimeout)
	defer cancel()
	for _, pattern := range patterns {
		s.err = s.poll(ctx, func() error {
			if !regexp.MustCompile(pattern).MatchString(s.events()) {
				return fmt.Errorf("no event matches %q", pattern)
			}
			return nil
		})
	}
}

// noEvent fails if an event of this case matches the pattern, and has none of the allowed words.
func (s *site) noEvent(pattern string, allowed ...string) {
	for _, line := range regexp.MustCompile(".*(?:"+pattern+").*").FindAllString(s.events(), -1) {
		if !slices.ContainsFunc(allowed, func(words string) bool { return strings.Contains(line, words) }) {
			s.err = errors.Join(s.err, fmt.Errorf("unexpected event: %s", line))
		}
	}
}
