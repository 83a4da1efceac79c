package imageusers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/agent/image"
	"trinas/replica"
)

// This file keeps a guest's disk from getting a second writer (agent/DESIGN.md, "One copy of a guest"). The volume
// fences only unreachable nodes, because it knows nothing of guests. These rules add the reachable ones:
//
//  1. An activation on a guest's host fences the nodes that have no other use for the disk.
//  2. If such a node has to stay, the guest does not start while its old copy runs there.
//  3. A guest does not get a disk for which there is a write cache already.
//  4. A fenced node does not activate the disk while a guest that it has fenced is running.

// answerWait is how long a start waits for a node that shares its disk. The volume fences a silent one after 10 s.
const answerWait = 15 * time.Second

var errNoAnswer = errors.New("does not answer")

// startsNoGuest reports whether a type of Proxmox's tasks activates disks only to read or change them itself.
func startsNoGuest(task string) bool {
	return slices.Contains([]string{"vzdump", "qmclone", "qmmove", "qmigrate", "qmsnapshot", "qmdelsnapshot", "resize"}, task)
}

// isStartedBy reports whether a task may be about to open the disk for a guest of this node.
func (g guest) isStartedBy(task string, isRunning bool) bool {
	if startsNoGuest(task) {
		return g.lock == "backup" && !isRunning // the backup launches QEMU, and qm start would just resume that
	}
	return g.plugging || !isRunning
}

// nodeUse is what a node does with an image that is active there.
type nodeUse struct {
	node    string
	users   []image.User
	running []int // all of its guests; releases up to 0.7.0 do not list them
	unknown bool  // it has not answered
}

func (u nodeUse) runs(id int) bool {
	return slices.Contains(u.running, id) || slices.ContainsFunc(u.users, func(user image.User) bool { return user.Guest == id })
}

func isAmong(user image.User, guests []guest) bool {
	return slices.ContainsFunc(guests, func(g guest) bool { return g.id == user.Guest && g.attached })
}

// isNeeded reports whether the node has a use for the image, other than for an old copy of one of its guests.
func (u nodeUse) isNeeded(guests []guest) bool {
	return slices.ContainsFunc(guests, func(g guest) bool { return g.mayRunOn(u.node) }) ||
		slices.ContainsFunc(u.users, func(user image.User) bool { return !isAmong(user, guests) })
}

// obstacleTo returns why a guest must not open the image while this node may write it, or nil.
func (u nodeUse) obstacleTo(g guest, guests []guest) error {
	switch {
	case u.unknown:
		return fmt.Errorf("it is also active on node %s, which %w: see trinas status, and try again when that node is back or off",
			u.node, errNoAnswer)
	case u.runs(g.id) && !g.mayRunOn(u.node):
		return fmt.Errorf("an old copy of guest %d still runs on node %s, which cannot be fenced because it shares the disk: %s",
			g.id, u.node, howToEnd(g.id))
	}
	for _, user := range u.users {
		// Without a connection, the agent cannot see that QEMU has closed a disk. The configuration shows that.
		if user.Cached && (user.Connected || isAmong(user, guests)) {
			return fmt.Errorf("%s has a write cache for it, so guest %d would read old data: detach the disk from guest %[2]d, "+
				"or stop and start that VM, which turns the cache of a shared disk off", user, g.id)
		}
	}
	return nil
}

// howToEnd works without the guest's configuration, which qm stop and pct stop need.
func howToEnd(id int) string {
	return fmt.Sprintf("end it there with systemctl kill -s KILL %d.scope, or a container with lxc-stop -k -n %[1]d", id)
}

func (n *Node) ownUse(s replica.ImageState) nodeUse {
	return nodeUse{node: n.Name(), users: n.describe(n.disks.Holders(s.Volume, s.File)), running: n.runningGuests()}
}

func (n *Node) askUse(ctx context.Context, node string, s replica.ImageState) nodeUse {
	u := nodeUse{node: node}
	var err error
	if u.users, err = usersTopic.Call(ctx, n.askBriefly, node, usersQuestion{Volume: s.Volume, File: s.File}); err == nil {
		u.running, err = runningTopic.Call(ctx, n.askBriefly, node, struct{}{})
	}
	u.unknown = err != nil && !errors.As(err, new(*replica.DeclinedError))
	return u
}

// stateOf does not wait on a node that is cut off.
func (n *Node) stateOf(ctx context.Context, volumeName, path string) (s replica.ImageState, err error) {
	err = n.UnlessCutOff(ctx, volumeName, func(ctx context.Context) (err error) {
		s, err = n.ImageState(ctx, volumeName, path)
		return err
	})
	return s, err
}

// excludeOthers applies rules 1 to 3 to an image that this node has just activated. It reads Proxmox's configuration
// only if the image has another writer or a cache.
func (n *Node) excludeOthers(ctx context.Context, volumeName, path, task string) error {
	s, err := n.stateOf(ctx, volumeName, path)
	if err != nil {
		return err
	}
	own := n.ownUse(s)
	others := slices.DeleteFunc(s.Writers, func(node string) bool { return node == own.node })
	if len(others) == 0 && !slices.ContainsFunc(own.users, func(user image.User) bool { return user.Cached }) {
		return nil
	}
	guests, err := n.guestsOf(nameOf(volumeName, path))
	if !slices.ContainsFunc(guests, func(g guest) bool { return g.node == own.node }) {
		return err
	}
	// Without a quorum, Proxmox starts no guest, and this host may not know that a configuration has moved.
	if q, err := n.proxmox.Quorum(); err != nil || !q.Quorate && len(q.Online) > 0 {
		return err
	}
	kept, fenced := []nodeUse{own}, []string{}
	for _, node := range others {
		if u := n.askUse(ctx, node, s); u.isNeeded(guests) {
			kept = append(kept, u)
		} else {
			fenced = append(fenced, node)
		}
	}
	for _, g := range guests {
		if g.node != own.node || !g.isStartedBy(task, own.runs(g.id)) {
			continue
		}
		for _, u := range kept {
			if err := u.obstacleTo(g, guests); err != nil {
				return err
			}
		}
	}
	if len(fenced) > 0 {
		_, err = n.base.TakeOver(ctx, volumeName, path, fenced)
	}
	return err
}

// refuseFencedGuest applies rule 4.
func (n *Node) refuseFencedGuest(ctx context.Context, volumeName, path string) error {
	if !n.disks.HasHolders() && len(n.runningGuests()) == 0 {
		return nil
	}
	s, err := n.stateOf(ctx, volumeName, path)
	if errors.Is(err, replica.ErrNoImage) || errors.Is(err, replica.ErrNoVolume) {
		return nil // the activation reports that
	}
	if !slices.Contains(s.Barred, n.Name()) {
		return err
	}
	refuse := func(id int) error {
		return fmt.Errorf("guest %d was fenced and still runs on node %s, so it must not get the disk back: %s", id, n.Name(), howToEnd(id))
	}
	own := n.ownUse(s)
	for _, user := range own.users {
		if user.Guest != 0 && user.Connected {
			return refuse(user.Guest)
		}
	}
	guests, err := n.guestsOf(nameOf(volumeName, path))
	for _, g := range guests {
		if g.attached && own.runs(g.id) {
			return refuse(g.id)
		}
	}
	return err
}
