// Package imageusers tracks which processes use an image. It must never let an image be deactivated,
// rolled back or removed while it is in use, and never let two copies of a guest write it.
//
// An activation is a node's right to write an image. It does not show that the image is in use.
// Proxmox VE activates images that it never deactivates, and deactivates images that another guest
// has open. Decisions therefore depend on the processes that have the image open over NBD. The
// storage plugin finds the processes that use the mount, because the agent is not permitted to
// inspect their open files.
//
// Floor 7.
package imageusers

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"trinas/agent/image"
	"trinas/agent/internal/ask"
	"trinas/agent/pve"
	"trinas/nfsgw/drive"
	"trinas/replica"
	"trinas/replica/volume"
)

const (
	// usersTopic asks for the users of an image on a node.
	usersTopic ask.Topic[usersQuestion, []image.User] = "image-users"
	// activeTopic asks a node's replica of the named volume for the activated images.
	activeTopic ask.Topic[string, activeAnswer] = "active-images"
	// runningTopic asks for the IDs of the guests that run on a node.
	runningTopic ask.Topic[struct{}, []int] = "running-guests"
)

// Register adds the topics about the use of images. node returns the agent's node, or why it has none.
func Register(handlers ask.Handlers, node func() (*Node, error)) {
	usersTopic.Handle(handlers, ask.With(node, (*Node).answerUsers))
	activeTopic.Handle(handlers, ask.With(node, (*Node).answerActive))
	runningTopic.Handle(handlers, ask.With(node, (*Node).answerRunning))
}

// askWait is how long another node has for its answer.
const askWait = 2 * time.Second

// base lets Node embed a replica.Node without hiding its method Node.
type base = replica.Node

// Node is a replica.Node that respects the users of images.
type Node struct {
	*base
	disks   *drive.Server
	proxmox pve.Dir
	cgroups fs.FS
	log     *slog.Logger
	life    context.Context // of what runs in the background
	end     context.CancelFunc

	mu       sync.Mutex
	deferred map[imageName]*deferral
	claimed  map[imageName]bool // nil after ReleaseStale
}

// New guards node by the holders of disks.
func New(node *replica.Node, disks *drive.Server, proxmox pve.Dir, log *slog.Logger) *Node {
	n := &Node{base: node, disks: disks, proxmox: proxmox, cgroups: os.DirFS("/sys/fs/cgroup"), log: log,
		deferred: map[imageName]*deferral{}, claimed: map[imageName]bool{}}
	n.life, n.end = context.WithCancel(context.Background())
	return n
}

// DropDeferred gives up all deferred deactivations, for the agent's stop.
func (n *Node) DropDeferred() { n.end() }

type usersQuestion struct {
	Volume volume.ID     `json:"volume"`
	File   volume.FileID `json:"file"`
}

func (n *Node) answerUsers(_ context.Context, _ string, q usersQuestion) ([]image.User, error) {
	return n.describe(n.disks.Holders(q.Volume, q.File)), nil
}

// Use finds the users of an image on all nodes. Errors as of replica.Node.ImageState.
func (n *Node) Use(ctx context.Context, volumeName, path string) (image.Use, error) {
	s, err := n.ImageState(ctx, volumeName, path)
	if err != nil {
		return image.Use{}, err
	}
	use := image.Use{
		Node: n.Name(), Active: slices.Contains(s.Writers, n.Name()), Users: n.describe(n.disks.Holders(s.Volume, s.File)),
		Idle: []string{}, Outdated: []string{}, Unreachable: []string{},
	}
	for _, node := range s.Writers {
		if node == n.Name() || slices.Contains(s.Silent, node) {
			continue
		}
		users, err := usersTopic.Call(ctx, n.askBriefly, node, usersQuestion{Volume: s.Volume, File: s.File})
		switch {
		case len(users) > 0:
			use.Users = append(use.Users, users...)
		case errors.As(err, new(*replica.DeclinedError)), err == nil && s.Stale:
			use.Outdated = append(use.Outdated, node)
		case err != nil:
			use.Unreachable = append(use.Unreachable, node)
		default:
			use.Idle = append(use.Idle, node)
		}
	}
	return use, nil
}

// Forget is told that a user on this node, which has no connection, has closed an image.
func (n *Node) Forget(ctx context.Context, volumeName, path string, pid int) error {
	s, err := n.ImageState(ctx, volumeName, path)
	if err == nil {
		n.disks.Forget(s.Volume, s.File, pid)
	}
	return err
}

// askBriefly is Ask within askWait.
func (n *Node) askBriefly(ctx context.Context, node, topic string, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	return n.Ask(ctx, node, topic, body)
}

// guestPIDFile is the part of QEMU's command line by which Proxmox VE itself knows a virtual machine.
var guestPIDFile = regexp.MustCompile(`\x00--?pidfile\x00[^\x00]*/qemu-server/([0-9]{1,9})\.pid\x00`)

// describe says who the holders are, as far as /proc tells.
func (n *Node) describe(holders []drive.Holder) []image.User {
	users := []image.User{}
	for _, h := range holders {
		u := image.User{Node: n.Name(), PID: h.PID, Program: "unknown", Connected: h.Connected, Cached: h.Cached}
		if name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", h.PID)); err == nil {
			u.Program = strings.TrimSpace(string(name))
		}
		line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", h.PID)) // without it, it is no guest's
		if m := guestPIDFile.FindSubmatch(line); m != nil {
			u.Guest, _ = strconv.Atoi(string(m[1])) // at most nine digits
		}
		users = append(users, u)
	}
	return users
}
