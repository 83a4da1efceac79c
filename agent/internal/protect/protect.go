// Package protect takes guests' restore points on a schedule, saves their configurations for the
// trash, and restores guests from both. DESIGN.md explains how.
//
// It must never change a disk that is active, never replace data without keeping an undo point, and
// never write to Proxmox's cluster file system.
//
// Floor 7.
package protect

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/volume"
)

// Service implements control.Protector on any data node. Run does the scheduled work.
type Service struct {
	node    *replica.Node
	proxmox pve.Dir
	log     *slog.Logger

	// These number the changes, so that one that is resent to a new primary takes effect once.
	client uint64
	xid    atomic.Uint32

	mu  sync.Mutex
	led map[volume.ID]control.VolumeProtection // as of the last round; the volumes that this node leads
}

// New returns the service of a node.
func New(node *replica.Node, proxmox pve.Dir, log *slog.Logger) *Service {
	return &Service{node: node, proxmox: proxmox, log: log, client: rand.Uint64(), led: map[volume.ID]control.VolumeProtection{}}
}

// store is one volume, as a Service accesses it.
type store struct {
	*Service
	id   volume.ID
	name string
}

// primaryWait is how long a request waits for a volume to have a primary.
const primaryWait = 4 * time.Second

// open returns a volume that this node can use now.
func (s *Service) open(ctx context.Context, name string) (store, error) {
	if s.node.IsWitness() {
		return store{}, replica.ErrWitness
	}
	ctx, cancel := context.WithTimeout(ctx, primaryWait)
	defer cancel()
	v, err := s.node.AwaitService(ctx, name)
	if err == nil && !v.Serving {
		err = fmt.Errorf("%s: see trinas status", v.Reason)
	}
	return store{s, v.ID, name}, err
}

// openAll is open for one volume, or for all if name is "".
func (s *Service) openAll(ctx context.Context, name string) (stores []store, err error) {
	for _, name := range s.volumeNames(name) {
		v, err := s.open(ctx, name)
		if err != nil {
			return nil, err
		}
		stores = append(stores, v)
	}
	return stores, nil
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

// do executes an operation. A refusal is an error that matches its syscall.Errno, or names its limit.
func (v store) do(ctx context.Context, op volume.Op) (res volume.Result, err error) {
	if op.Kind.Mutates() {
		op.ID = volume.RequestID{Client: v.client, XID: v.xid.Add(1)}
	}
	switch err := v.node.Do(ctx, v.id, &op, &res); {
	case err != nil || res.Err == volume.OK:
		return res, err
	case res.Err.Limit() != "":
		return res, errors.New(res.Err.Limit())
	case res.Err == volume.EFENCED:
		return res, fmt.Errorf("%w: stop its guest first", replica.ErrImageInUse)
	case res.Err == volume.ENOSPC:
		return res, fmt.Errorf("%w: delete something in the volume (see trinas df)", syscall.ENOSPC)
	}
	return res, syscall.Errno(res.Err)
}

// guestNumber matches what Proxmox allows as a guest's number, and smaller numbers too.
var guestNumber = regexp.MustCompile(`^[1-9][0-9]{0,8}$`)

// checkGuest refuses what is not a guest's number. It allows "" if optional is set.
func checkGuest(guest string, optional bool) error {
	if !guestNumber.MatchString(guest) && (guest != "" || !optional) {
		return fmt.Errorf("%.40q is not a guest's number: give one such as 100", guest)
	}
	return nil
}
