package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/setup"
	"trinas/agent/pve"
	"trinas/replica"
)

// This file lets the nodes of a Proxmox cluster join automatically. The leader of the cluster's group writes
// an invitation for each Proxmox node that is no member. It goes into the part of Proxmox's cluster file
// system that only root may read. An agent without a cluster accepts its own invitation. Root on any Proxmox
// node is root on all of them, so an invitation grants no new rights.

const (
	inviteEvery  = 5 * time.Second  // how often the leader compares members with Proxmox's nodes
	renewBefore  = 20 * time.Minute // an invitation is renewed this long before it expires
	acceptEvery  = 2 * time.Second  // how often a waiting agent checks for its invitation
	acceptAgain  = time.Minute      // the delay before a failed invitation is tried again
	acceptSooner = 5 * time.Second  // the same if this host lacked the disk or the network
	acceptWithin = time.Minute      // the timeout of one attempt
)

// inviter keeps the invitations of a cluster that this node is a member of.
type inviter struct {
	dir     pve.Dir
	log     *slog.Logger
	founded bool   // this node has just created the cluster, so takeOver is due
	said    string // the last logged error, so that it is not repeated
}

// cluster is the part of the node that the inviter uses.
type cluster interface {
	Status(ctx context.Context) replica.Status
	NewToken(ctx context.Context, node string) (string, error)
}

// run maintains the invitations until ctx ends.
func (i *inviter) run(ctx context.Context, c cluster) {
	ticker := time.NewTicker(inviteEvery)
	defer ticker.Stop()
	for {
		if i.dir.Present() {
			var err error
			if i.founded {
				err = i.takeOver(c.Status(ctx).Cluster.ID)
				i.founded = err != nil
			}
			i.complain(ctx, errors.Join(err, i.keep(ctx, c, time.Now())))
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

func (i *inviter) complain(ctx context.Context, err error) {
	text := ""
	if err != nil && ctx.Err() == nil {
		text = err.Error()
	}
	if text != "" && text != i.said {
		i.log.Warn("Proxmox nodes cannot join automatically; use trinas token and trinas join", "event", "pve-invite-failed", "cause", err)
	}
	i.said = text
}

// keep creates, renews and withdraws invitations. Only the leader does that, so that there is one writer at a
// time.
func (i *inviter) keep(ctx context.Context, c cluster, now time.Time) error {
	st := c.Status(ctx)
	if st.Cluster.Primary == "" || st.Cluster.Primary != st.Node.Name {
		return nil
	}
	nodes, err := i.dir.Nodes()
	if err != nil {
		return err
	}
	invited, err := i.dir.Invited()
	if err != nil {
		return err
	}
	var all []error
	for _, name := range invited {
		if isMember(st, name) || !slices.ContainsFunc(nodes, func(n string) bool { return strings.EqualFold(n, name) }) {
			all = append(all, i.withdraw(st, name))
		}
	}
	for _, name := range nodes {
		if !isMember(st, name) {
			all = append(all, i.invite(ctx, c, st, name, now))
		}
	}
	return errors.Join(all...)
}

func isMember(st replica.Status, name string) bool {
	return slices.ContainsFunc(st.Nodes, func(n replica.NodeStatus) bool { return !n.Joining && n.IsOn(name) })
}

// withdraw removes this cluster's invitation for a node that needs none.
func (i *inviter) withdraw(st replica.Status, name string) error {
	inv, err := i.dir.Invitation(name)
	if err != nil || inv.Cluster != st.Cluster.ID {
		return nil // it belongs to another cluster
	}
	return i.dir.Withdraw(name)
}

// invite writes a node's invitation, unless it has a valid one. A valid invitation from another cluster
// stays, so that two clusters do not compete for a node.
func (i *inviter) invite(ctx context.Context, c cluster, st replica.Status, name string, now time.Time) error {
	var addresses []string
	for _, n := range st.Nodes {
		if !n.Joining {
			addresses = append(addresses, n.Address)
		}
	}
	old, err := i.dir.Invitation(name)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case err == nil && old.Cluster != st.Cluster.ID && old.Expires.After(now):
		return fmt.Errorf("node %s is invited by another cluster, %q, until %s: remove priv/trinas/%s.json in %s if that one is gone",
			name, old.ClusterName, old.Expires.Format(time.DateTime), strings.ToLower(name), i.dir)
	case err == nil && old.Cluster == st.Cluster.ID && old.Expires.Sub(now) > renewBefore && slices.Equal(old.Addresses, addresses) &&
		strings.HasSuffix(old.Token, st.Cluster.Authority): // otherwise the keys were renewed, and it is invalid
		return nil
	}
	token, err := c.NewToken(ctx, name)
	if err != nil {
		return err
	}
	return i.dir.Invite(pve.Invitation{Cluster: st.Cluster.ID, ClusterName: st.Cluster.Name, Node: name, Addresses: addresses,
		Token: token, Expires: now.Add(replica.TokenLife).UTC()})
}

// takeOver removes the invitations of all clusters but the one with this ID. An admin who creates a new
// cluster wants it on all of Proxmox's nodes, and older invitations would keep them from joining.
func (i *inviter) takeOver(id string) error {
	names, err := i.dir.Invited()
	for _, name := range names {
		if inv, readErr := i.dir.Invitation(name); readErr != nil || inv.Cluster != id {
			err = errors.Join(err, i.dir.Withdraw(name))
		}
	}
	return err
}

// invitee waits for an invitation on behalf of an agent without a cluster.
type invitee struct {
	dir  pve.Dir
	name string
	join func(ctx context.Context, address, token string) error
	log  *slog.Logger
	show func(why string) // puts a failure into the status, or clears it; may be nil
	// uninvited is shown while there is no invitation. A node that is still a member gets none.
	uninvited string

	tried string    // the token that was tried last
	again time.Time // when to try it again
	said  string    // the last logged error
}

// run tries this node's invitations until one has worked or ctx ends.
func (v *invitee) run(ctx context.Context) {
	ticker := time.NewTicker(acceptEvery)
	defer ticker.Stop()
	for {
		if v.dir.Present() && v.accept(ctx, time.Now()) {
			return
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// accept tries this node's invitation and reports whether the node is a member now.
func (v *invitee) accept(ctx context.Context, now time.Time) bool {
	inv, err := v.dir.Invitation(v.name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		v.record(v.uninvited)
		return false
	case err != nil:
		v.complain(ctx, err)
		return false
	case inv.Token == v.tried && now.Before(v.again):
		return false
	case !inv.Expires.After(now):
		v.complain(ctx, fmt.Errorf("the invitation of cluster %s ended at %s: a member creates a new one; if that time is "+
			"in the future, correct this node's clock", inv.ClusterName, inv.Expires.Format(time.DateTime)))
		return false
	}
	v.tried, v.again = inv.Token, now.Add(acceptAgain)
	ctx, cancel := context.WithTimeout(ctx, acceptWithin)
	defer cancel()
	var last error
	for _, address := range inv.Addresses {
		last = v.join(ctx, address, inv.Token)
		if last == nil {
			v.log.Info("this node has joined by the invitation in Proxmox's cluster file system", "event", "pve-joined", "cluster", inv.ClusterName)
			return true
		}
		if e := (*control.Error)(nil); errors.As(last, &e) {
			return true // it is a member already, by trinas init or trinas join
		}
		if errors.As(last, new(unsuitableError)) {
			v.again = now.Add(acceptSooner)
			break
		}
	}
	v.complain(ctx, last)
	return false
}

func (v *invitee) complain(ctx context.Context, err error) {
	if err == nil || err.Error() == v.said || errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	v.record(err.Error())
	v.log.Warn("this node cannot join by its invitation in Proxmox's cluster file system; retrying", "event", "pve-join-failed", "cause", err)
}

// record remembers the reason of the last failure, and shows it if it is new.
func (v *invitee) record(why string) {
	if why != v.said && v.show != nil {
		v.show(why)
	}
	v.said = why
}

// proxmox returns Proxmox's cluster file system, through the proxy if there is one. "" means that the agent
// ignores Proxmox.
func (d *daemon) proxmox() pve.Dir {
	dir := pve.Dir(d.config.PVE.Dir)
	if socket := os.Getenv(proxyVariable); socket != "" && dir != "" {
		dir = dir.ViaProxy(socket)
	}
	return dir
}

// awaitInvitation lets a node without a cluster join by an invitation in Proxmox's cluster file
// system.
func (d *daemon) awaitInvitation(ctx context.Context) {
	if d.config.PVE.Dir == "" || d.currentNode() != nil || d.wasRemoved() != nil {
		return
	}
	v := &invitee{dir: d.proxmox(), name: d.config.Node.Name, log: d.log, show: d.setJoinError,
		join: func(ctx context.Context, address, token string) error { return d.Join(ctx, "", address, token, false) }}
	d.background.Go(func() {
		if dirs := d.host().FindNodeDirs(); len(dirs) > 0 {
			v.uninvited = fmt.Sprintf("this host has no invitation, and %s holds a node: %s", dirs[0], setup.ResumeAdvice(dirs[0]))
		}
		v.run(ctx)
	})
}

// keepInvitations invites the other nodes of Proxmox.
func (d *daemon) keepInvitations(ctx context.Context, node *replica.Node) {
	if d.config.PVE.Dir == "" {
		return
	}
	i := &inviter{dir: d.proxmox(), log: d.log, founded: d.founded}
	d.background.Go(func() { i.run(ctx, node) })
}

// proxyVariable names the socket of trinas-pve.service in the agent's environment. The unit sets it, because
// its sandbox hides /etc/pve.
const proxyVariable = "TRINAS_PVE_DOOR"
