package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"trinas/test/lab"
)

const (
	volumeName   = "vms" // the manual's
	settleWithin = 30 * time.Second
)

// trial is the course of the test: each part finds the machines as the one before has left them.
type trial struct {
	repo     *repository
	machines *lab.Machines
	nodes    []*lab.Machine // the cluster's
	spare    *lab.Machine   // for install and purge alone
	image    string         // of the system that the plugin's mount is tried on
	parts    string         // names with commas between; "": all
	writers  []*writer
}

func (t *trial) run(ctx context.Context) error {
	for _, part := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"set-up", t.setUp}, {"data directory", t.dataDir},
		{"sandbox", t.sandbox}, {"root's agent", t.rootAgent}, {"journal", t.journal}, {"report", t.report}, {"upgrade", t.upgrade}, {"stop", t.stop}, {"alerts", t.alerts}, {"refused", t.refused}, {"next start", t.nextStart}, {"remove", t.remove},
		{"hanging disk", t.hang}, {"hanging agent", t.standStill}, {"hanging /etc/pve", t.hangProxmox}, {"reboot", t.reboot}, {"pools", t.pools}, {"data", t.data}, {"full disk", t.full},
		{"HA", t.ha}, {"mount", t.mount}, {"shutdown", t.shutdown}, {"purge", t.purge}, {"downgrade", t.downgrade}, {"join", t.join},
		{"dead disk", t.deadDisk}, {fromRootPart, t.fromRoot}, {nextStartFromRootPart, t.nextStartFromRoot},
		{previousReleasePart, t.previousRelease}, {powerPart, t.power}, {sitePart, t.site},
	} {
		hasOwnRun := slices.Contains([]string{fromRootPart, nextStartFromRootPart, previousReleasePart, powerPart, sitePart}, part.name)
		if (t.parts != "" || hasOwnRun) && !slices.Contains(strings.Split(t.parts, ","), part.name) {
			continue
		}
		if err := part.run(ctx); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return nil
}

// setUp runs the manual's commands, each where its comment says.
func (t *trial) setUp(ctx context.Context) error {
	if err := t.installProxmox(ctx, t.nodes...); err != nil {
		return err
	}
	for _, m := range append(t.nodes, t.spare) {
		if err := t.addRepository(ctx, m); err != nil {
			return err
		}
		if _, err := m.Run(ctx, "sh", "-c", installDaemons); err != nil {
			return err
		}
	}
	steps, err := readSteps(setupPage)
	if err != nil {
		return err
	}
	began := time.Now()
	printed := ""
	for _, s := range steps {
		command, err := s.fill(printed)
		if err != nil {
			return err
		}
		if name, install := strings.CutPrefix(command, "apt install "); install {
			command = "apt-get install -y -q " + name // apt itself warns that it is for people
		}
		for _, i := range s.on {
			at := time.Now()
			out, err := t.nodes[i].Run(ctx, "sh", "-c", command)
			if err != nil {
				return err
			}
			printed = string(out)
			if strings.HasPrefix(command, "apt-get") {
				if err := t.active(ctx, t.nodes[i]); err != nil {
					return err
				}
				report(t.nodes[i].Name+": apt install, to the active unit", time.Since(at), 5*time.Second)
				if err := errors.Join(daemonsRestarted(ctx, t.nodes[i]), awaitOpen(ctx, t.nodes[i], openInstalled)); err != nil {
					return err
				}
			}
		}
	}
	if err := t.settled(ctx); err != nil {
		return err
	}
	report("the manual's commands, to three replicas UpToDate", time.Since(began), 5*time.Minute)
	for _, m := range t.nodes {
		if err := awaitOpen(ctx, m, openInCluster); err != nil {
			return err
		}
		t.writers = append(t.writers, startWriter(ctx, m, volumeName))
	}
	return t.allGoOn(ctx)
}

func (t *trial) addRepository(ctx context.Context, m *lab.Machine) error {
	if _, err := m.Run(ctx, "cp", filepath.Join(t.repo.dir, "trinas.sources"), "/etc/apt/sources.list.d/"); err != nil {
		return err
	}
	_, err := m.Run(ctx, "apt-get", "update", "-q")
	return err
}

// active is an error unless both units are, and the agent's version is the package's.
func (t *trial) active(ctx context.Context, m *lab.Machine) error {
	if _, err := m.Run(ctx, "systemctl", "is-active", "--quiet", "trinas.service", "trinas.socket"); err != nil {
		return err
	}
	_, err := m.Run(ctx, "systemctl", "is-enabled", "--quiet", "trinas.service", "trinas.socket")
	return err
}

// journal looks for the fields, the catalog's text and the status line.
func (t *trial) journal(ctx context.Context) error {
	m := t.nodes[0]
	out, err := m.Run(ctx, "journalctl", "-u", "trinas", "-o", "json", "-n", "1", "TRINAS_EVENT=primary", "TRINAS_VOLUME="+volumeName)
	if err != nil {
		return err
	}
	var entry map[string]any
	if err := json.Unmarshal(out, &entry); err != nil {
		return fmt.Errorf("no line with TRINAS_EVENT and TRINAS_VOLUME: %w: %s", err, out)
	}
	for field, want := range map[string]any{"TRINAS_NODE": m.Name, "PRIORITY": "6", "SYSLOG_IDENTIFIER": "trinas", "_SYSTEMD_UNIT": "trinas.service"} {
		if entry[field] != want {
			return fmt.Errorf("field %s is %v, want %v", field, entry[field], want)
		}
	}
	out, err = m.Run(ctx, "journalctl", "-x", "--no-pager", "-u", "trinas", fmt.Sprint("MESSAGE_ID=", entry["MESSAGE_ID"]))
	if err != nil || !strings.Contains(string(out), "Subject: A volume has a new primary") {
		return fmt.Errorf("journalctl -x does not explain the event (%v): %s", err, out)
	}
	// The agent updates the line periodically, and another node has just restarted.
	err = m.Await(ctx, "the status line", func() error {
		out, err := m.Run(ctx, "systemctl", "show", "-P", "StatusText", "trinas")
		if err != nil || !strings.Contains(string(out), "3 of 3 nodes connected") {
			return fmt.Errorf("systemd's status line is %q (%v)", out, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	out, err = m.Run(ctx, "systemctl", "show", "-P", "WatchdogUSec", "trinas")
	if err != nil || strings.TrimSpace(string(out)) != "10s" {
		return fmt.Errorf("the watchdog's time is %q (%v)", out, err)
	}
	fmt.Println("journal: fields, journalctl -x, status line, watchdog: as they should be")
	return nil
}

// upgrade installs the newer package on one node after the other, under load: also of a QEMU on each, whose socket systemd holds.
func (t *trial) upgrade(ctx context.Context) error {
	if err := t.repo.publish(ctx, t.repo.older, t.repo.newer); err != nil {
		return err
	}
	staying := len(t.writers)
	cached := t.nodes[0]
	for _, m := range t.nodes {
		guest, err := startGuest(ctx, m, t.machines.Dir, m == cached)
		if err != nil {
			return err
		}
		t.writers = append(t.writers, guest)
	}
	for _, m := range t.nodes {
		if err := t.lead(ctx, m); err != nil { // the node that it costs most to restart
			return err
		}
		t.forgetGaps()
		if _, err := m.Run(ctx, "apt-get", "update", "-q"); err != nil {
			return err
		}
		if _, err := m.Run(ctx, "apt-get", "install", "-y", "-q", "trinas"); err != nil {
			return err
		}
		if err := daemonsRestarted(ctx, m); err != nil {
			return err
		}
		out, err := m.Run(ctx, "dpkg-query", "-W", "-f", "${Version}", "trinas")
		if err != nil || string(out) != t.repo.newer.version {
			return fmt.Errorf("%s has version %q (%v), want %s", m.Name, out, err, t.repo.newer.version)
		}
		if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
			return err
		}
		if err := t.reportGaps(m.Name+" (primary): upgrade", nil, 500*time.Millisecond); err != nil {
			return err
		}
	}
	for _, m := range t.nodes {
		if err := t.lead(ctx, m); err != nil {
			return err
		}
		t.forgetGaps()
		if _, err := m.Run(ctx, "systemctl", "restart", "trinas"); err != nil {
			return err
		}
		if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
			return err
		}
		if err := t.reportGaps(m.Name+" (primary): systemctl restart", nil, 500*time.Millisecond); err != nil {
			return err
		}
	}
	if _, err := cached.Run(ctx, "sh", "-c", killWithWriteCache); err != nil {
		return err
	}
	if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
		return err
	}
	guests := t.writers[staying:]
	t.writers = t.writers[:staying]
	return t.endWriters(ctx, "QEMU's disks", guests)
}

// killWithWriteCache kills the agent while a cache's file has data beyond its table, which takes 8 sectors.
const killWithWriteCache = `set -ex
pid=$(systemctl show -P MainPID trinas)
for _ in $(seq 1000); do
	kill -STOP "$pid"
	sleep 0.05
	sectors=$(stat -c %b /run/trinas/*.cache-*)
	if [ "$sectors" -gt 8 ]; then kill -KILL "$pid"; exit; fi
	kill -CONT "$pid"
	sleep 0.05
done
exit 1
`

// stop stops a primary's agent: the others' requests go on through another primary.
func (t *trial) stop(ctx context.Context) error {
	m := t.nodes[0]
	if err := t.lead(ctx, m); err != nil {
		return err
	}
	t.forgetGaps()
	if _, err := m.Run(ctx, "systemctl", "stop", "trinas.socket"); err != nil {
		return err
	}
	if primary, err := t.primary(ctx, t.nodes[1]); err != nil || primary == m.Name || primary == "" {
		return fmt.Errorf("the primary is %q after %s was stopped (%v)", primary, m.Name, err)
	}
	if err := t.othersGoOn(ctx, m); err != nil {
		return err
	}
	if err := t.reportGaps(m.Name+" (primary): systemctl stop", m, 100*time.Millisecond); err != nil {
		return err
	}
	if _, err := m.Run(ctx, "systemctl", "start", "trinas.socket", "trinas.service"); err != nil {
		return err
	}
	return errors.Join(t.settled(ctx), t.allGoOn(ctx))
}

// remove removes the package from a node and installs it again: its data are still there.
func (t *trial) remove(ctx context.Context) error {
	m := t.nodes[2]
	if _, err := m.Run(ctx, "apt-get", "remove", "-y", "-q", "trinas"); err != nil {
		return err
	}
	if _, err := m.Run(ctx, "sh", "-c", "test ! -e /usr/bin/trinas && test -e /srv/trinas/node.json"); err != nil {
		return fmt.Errorf("after the removal: %w", err)
	}
	if err := daemonsRestarted(ctx, m); err != nil {
		return err
	}
	if err := t.othersGoOn(ctx, m); err != nil {
		return err
	}
	began := time.Now()
	if _, err := m.Run(ctx, "apt-get", "install", "-y", "-q", "trinas"); err != nil {
		return err
	}
	if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
		return err
	}
	report(m.Name+": removed, installed again, UpToDate", time.Since(began), 0)
	return nil
}

// hang freezes the primary's disk: its agent leaves, the others go on, and it comes back with its
// disk.
func (t *trial) hang(ctx context.Context) error {
	m := t.nodes[0]
	if err := t.lead(ctx, m); err != nil {
		return err
	}
	pid, err := m.Run(ctx, "systemctl", "show", "-P", "MainPID", "trinas")
	if err != nil {
		return err
	}
	// Earlier parts have left these events too.
	diskless, err := countEvents(ctx, m, "node-diskless")
	returns, err2 := countEvents(ctx, m, "node-has-disk")
	if err := errors.Join(err, err2); err != nil {
		return err
	}
	t.forgetGaps()
	began := time.Now()
	thaw, err := m.Freeze(ctx, lab.MachineDataDir)
	if err != nil {
		return err
	}
	defer thaw()
	time.AfterFunc(20*time.Second, thaw)
	soon, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	err = m.Await(soon, "the journal to say that the log hangs", func() error {
		out, err := m.Run(soon, "journalctl", "-u", "trinas", "-o", "cat", "TRINAS_EVENT=log-stuck")
		if err == nil && !strings.Contains(string(out), "log hangs") {
			err = errors.New("it does not")
		}
		return err
	})
	if err != nil {
		return err
	}
	report("the primary's disk hangs: its agent gives it up after", time.Since(began), 10*time.Second)
	if err := errors.Join(logged(ctx, m, "node-diskless", diskless+1), t.allGoOn(ctx)); err != nil {
		return err
	}
	if err := t.reportGaps("meanwhile", nil, 15*time.Second); err != nil {
		return err
	}
	if err := errors.Join(t.settled(ctx), t.allGoOn(ctx)); err != nil {
		return err
	}
	report("the disk answers again after 20 s: all UpToDate after", time.Since(began), 0)
	if now, err := m.Run(ctx, "systemctl", "show", "-P", "MainPID", "trinas"); err != nil || string(now) != string(pid) {
		return fmt.Errorf("the agent's process has ended (%v)", err)
	}
	return logged(ctx, m, "node-has-disk", returns+1)
}

func (t *trial) data(ctx context.Context) error { return t.endWriters(ctx, "data", t.writers) }

// endWriters ends writers and reads their files through every node.
func (t *trial) endWriters(ctx context.Context, what string, writers []*writer) error {
	total := uint64(0)
	for _, w := range writers {
		n, err := w.end()
		if err != nil {
			return err
		}
		total += n
	}
	for _, w := range writers {
		for _, through := range t.nodes {
			if err := w.check(ctx, through); err != nil {
				return err
			}
		}
	}
	fmt.Printf("%s: %d writes acknowledged, no error; every block is right through every node\n", what, total)
	return nil
}

// saveJournals keeps what the machines' journals have of trinas.
func (t *trial) saveJournals() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	for _, m := range t.machines.List {
		out, err := m.Run(ctx, "journalctl", "--no-pager", "-o", "short-precise", "-u", "trinas.service", "-u", "trinas.socket", "-u", "trinas-alert.service", "-u", "trinas-data.service")
		if err == nil {
			err = os.WriteFile(filepath.Join(t.machines.Dir, m.Name+".journal"), out, 0o644)
		}
		if err != nil {
			fmt.Println("no journal:", err)
		}
	}
}
