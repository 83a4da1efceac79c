package main

// The cases of the part "site". Each finds the hosts as the one before has left them. site/install.sh creates the
// guests: 10N are HA's, 20N are in the volume without HA, and 30N are on local storage. N is their first host.
// 105 is on n2, and has onboot, but the admin has stopped it in HA.

const (
	suspended       = "trinas health --json | grep ha-suspended"
	policyIsMigrate = "grep -x 'ha: shutdown_policy=migrate' /etc/pve/datacenter.cfg"
	haIsRestored    = policyIsMigrate + " && ! grep disarm /etc/pve/ha/manager_status && ! ls /etc/pve/priv/trinas/*.shutdown"
)

func (s *site) allGuestsStopped() {
	s.awaitEvents("101 stopped", "102 stopped", "103 stopped", "104 stopped", "201 stopped", "301 stopped")
}

// onBattery has the slowest guests on n4, which has no replica. HA itself would kill 104 after a minute.
func (s *site) onBattery() {
	s.run("n1", "sed -i 's/ 1s$/ 150s/' /etc/pve/nodes/n4/*/104.conf")
	s.run("n1", "echo 'ups.status: OB LB' >/shared/ups.seq")
	s.awaitOff(allHosts)
	s.allGuestsStopped()
	s.awaitEvents("CRM got disarm-ha ignore", "204 stopped", "304 stopped")
	for _, m := range s.machines.List {
		s.awaitEvents(m.Name + ": alert .*test message")
	}
	s.noEvent("alert|started|shutdown_policy|keeps its lock", "test message", "OK: no problems", "settings of trinas shutdown",
		"is slow") // on a busy machine
}

// helpersStoppedLast succeeds if the agent has had its helpers until its end. Without them, it raises false alerts.
const helpersStoppedLast = `journalctl -q -b -1 -o cat | grep -E '^Stopped trinas(-pve|-alert|-data)?.service' | tail -n 4 | head -n 1 |
	grep -F trinas.service`

// endWait runs the command that the console names. A container has no console, but the journal has the same lines.
const endWait = `command=$(journalctl -b -o cat -u trinas-startup | grep -o -m 1 'systemctl [a-z]* trinas[a-z-]*'); $command`

func (s *site) bootAlone() {
	s.boot("n1")
	s.run("n1", "touch /shared/stale-lock; pvecm expected 1")
	s.run("n1", helpersStoppedLast)
	s.awaitEvents("301 started")
	s.run("n1", "systemctl list-jobs | grep 'pve-guests.service *start *waiting'")
	s.await("n1", endWait)
	s.await("n1", "systemctl is-active pve-guests")
	s.awaitEvents("201 stayed off")
}

func (s *site) recoverGuest() {
	s.boot("n2 n3")
	s.await("n1 n2 n3", suspended)
	s.run("n1", "sed -i 's/ 150s$/ 1s/' /etc/pve/nodes/n4/*/104.conf")
	s.await("n2", "journalctl -b -u trinas-ha-armed | grep 'HA is not armed yet'")
	s.run("n1", "rm /shared/stale-lock")
	s.awaitEvents("CRM got arm-ha", "n1: 101 started", "n2: 102 started", "n3: 103 started", "n3: 104 started")
	s.await("n1 n2 n3", haIsRestored+" && ! "+suspended)
	s.await("n2", "systemctl is-active pve-guests")
	s.noEvent("shutdown_policy|105 started")
	s.run("n1", "pvenode startall")
	s.awaitEvents("201 started")
}

// olderHA stops the guests of HA last, which needs the quorum until then. The slowest guest is now on n1.
func (s *site) olderHA() {
	s.boot("n4")
	s.await("n4", "systemctl is-active pve-guests")
	s.run("n4", "touch /shared/older-ha; cd /etc/pve/nodes; sed -i 's/ 1s$/ 20s/' n1/*/201.conf; sed -i 's/ 20s$/ 1s/' n4/*/204.conf")
	s.spawn("n4", "trinas shutdown --all")
	s.awaitOff(allHosts)
	s.allGuestsStopped()
	s.awaitEvents("n4: shutdown_policy=failover", "204 stopped")
	s.boot("n1 n2 n3")
	s.await("n1", haIsRestored)
	s.awaitEvents("101 started", "102 started", "103 started", "104 started", "201 started", "301 started")
	s.noEvent("CRM got|stayed off|105 started|keeps its lock")
}

// lastResort runs two cases at once. n4 has no guest of HA any more, so it has no watchdog.
func (s *site) lastResort() {
	s.run("n1", "rm /shared/older-ha; cd /etc/pve/nodes/n4/qemu-server; rm 204.conf; sed -i 's/ 0s$/ 1h/' 304.conf")
	s.boot("n4")
	s.await("n4", "systemctl is-active pve-guests")
	s.run("n4", "systemctl stop corosync trinas.socket trinas.service")
	s.spawn("n4", "trinas shutdown --timeout 1m")

	s.run("n1", "pvesh set /cluster/options --ha shutdown_policy=freeze") // with it, a disarmed LRM would never end
	s.run("n1 n2 n3", s.fromManual("ln -sf "))
	s.spawn("n1 n2 n3", "/etc/apcupsd/apccontrol doshutdown ups")
	s.awaitOff(allHosts)
	s.allGuestsStopped()
	s.awaitEvents("CRM got disarm-ha ignore", "304 is stopping")
	s.noEvent("304 stopped")
}
