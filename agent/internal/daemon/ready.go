package daemon

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/problem"
	"trinas/replica"
)

const (
	readyLook = 50 * time.Millisecond
	readyWait = 2 * time.Minute
	// aloneWait is for the other nodes to connect, if they are running.
	aloneWait = 10 * time.Second
	// electionWait is how long an election waits for a node after a torn write (replica/group/losttail.go).
	electionWait = 3 * time.Minute
)

// readyWhenServing reports READY once this node serves its volumes, so that mounts succeed and an upgrade can
// continue with the next node. Logins and Proxmox's web interface wait for READY too, so it is reported
// earlier if the node is unlikely to serve soon. Proxmox's guests have a wait of their own (package power).
func (d *daemon) readyWhenServing(ctx context.Context, node *replica.Node) {
	tick := time.NewTicker(readyLook)
	defer tick.Stop()
	_, err := os.Lstat(proxmoxGuestsUnit)
	for begun, guestsWait := time.Now(), err == nil; ; {
		missing := node.Unserved()
		if len(missing) == 0 {
			missing = node.Unprotected(ctx) // an upgrade stops the other node next
		}
		if len(missing) == 0 {
			break
		}
		if waited := time.Since(begun); waited >= aloneWait && waited >= readyLimit(node.Known(), guestsWait) {
			d.log.Warn("the agent reports readiness to systemd although it is not serving yet", "event", "agent-not-serving", "reason", strings.Join(missing, "; "))
			break
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
	d.systemd.Ready()
	d.log.Info("agent is ready", "event", "agent-ready", "version", d.version, "node", node.Name(), "nfs", d.About().NFS)
}

// proxmoxGuestsUnit exists where trinas-startup.service holds the guests back.
const proxmoxGuestsUnit = "/etc/systemd/system/multi-user.target.wants/pve-guests.service"

// readyLimit returns how long READY may wait in this state. guestsWait means that the host's guests do not depend on READY.
func readyLimit(st replica.Status, guestsWait bool) time.Duration {
	connected := 0
	for _, n := range st.Nodes {
		if n.Connected {
			connected++
		}
	}
	switch {
	case guestsWait && 2*connected <= len(st.Nodes):
		return aloneWait
	case slices.ContainsFunc(st.Health.Problems, problem.ElectionWaits.Matches):
		return readyWait + electionWait
	}
	return readyWait
}
