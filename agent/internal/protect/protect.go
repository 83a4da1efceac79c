// Package protect takes guests' restore points on a schedule, saves their configurations for the
// trash, and restores guests from both. DESIGN.md explains how.
//
// It must never change a disk that is in use, never replace data without keeping an undo point, and
// never write to Proxmox's cluster file system.
//
// Floor 7.
package protect

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"sync/atomic"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/volume"
)

// Service implements control.Protector on any data node. Run does the scheduled work.
type Service struct {
	node    *replica.Node
	users   Users
	proxmox pve.Dir
	log     *slog.Logger
	client  *store.Client

	testCopy atomic.Pointer[pve.TestCopy] // of this node, as last read

	mu  sync.Mutex
	led map[volume.ID]control.VolumeProtection // as of the last round; the volumes that this node leads
}

// New returns the service of a node.
func New(node *replica.Node, users Users, proxmox pve.Dir, log *slog.Logger) *Service {
	return &Service{node: node, users: users, proxmox: proxmox, log: log, client: store.NewClient(node, "protect"), led: map[volume.ID]control.VolumeProtection{}}
}

// guestVolume is one volume, as a Service accesses it.
type guestVolume struct {
	*Service
	store.Volume
}

func (s *Service) open(ctx context.Context, name string) (guestVolume, error) {
	v, err := s.client.Open(ctx, name)
	return guestVolume{s, v}, err
}

// openAll is open for one volume, or for all if name is "".
func (s *Service) openAll(ctx context.Context, name string) (volumes []guestVolume, err error) {
	for _, name := range s.volumeNames(name) {
		v, err := s.open(ctx, name)
		if err != nil {
			return nil, err
		}
		volumes = append(volumes, v)
	}
	return volumes, nil
}

func (s *Service) volumeNames(only string) (names []string) {
	if only != "" {
		return []string{only}
	}
	for _, v := range s.node.Exports() {
		names = append(names, v.Name)
	}
	return names
}

// guestNumber matches what Proxmox allows as a guest's number, and smaller numbers too.
var guestNumber = regexp.MustCompile(`^[1-9][0-9]{0,8}$`)

// CheckGuest refuses what is not a guest's number. It allows "" if optional is set.
func CheckGuest(guest string, optional bool) error {
	if !guestNumber.MatchString(guest) && (guest != "" || !optional) {
		return fmt.Errorf("%.40q is not a guest's number: give one such as 100", guest)
	}
	return nil
}
