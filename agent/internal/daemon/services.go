package daemon

import (
	"cmp"
	"errors"
	"fmt"

	"trinas/agent/internal/files"
	"trinas/agent/internal/imageusers"
	"trinas/agent/internal/loops"
	"trinas/agent/internal/mirror"
	"trinas/agent/internal/power"
	"trinas/agent/internal/protect"
	"trinas/nfsgw/drive"
	"trinas/replica"
)

// services holds the node and the parts that are created together with it. No field is nil, and none
// changes.
type services struct {
	node       *replica.Node
	disks      *drive.Server
	guarded    *imageusers.Node // the node, with the checks for images that are in use
	containers *loops.Waiter
	files      *files.Service
	protection *protect.Service
	mirrors    *mirror.Service
}

// setNode creates the services of a node and publishes them, once.
func (d *daemon) setNode(node *replica.Node) {
	d.ring.Name(node.Name())
	log := d.log.With("node", node.Name())
	s := &services{node: node, disks: d.newDisks(node)}
	d.mu.Lock()
	s.guarded = imageusers.New(node, s.disks, d.proxmox(), log)
	socket := d.config.Control.Socket
	s.containers = &loops.Waiter{Host: loops.Host{Root: "/", Addresses: d.config.NFS.Listen}, Node: node, Log: log,
		IsShuttingDown: func() bool { begun, _ := power.Announced(socket); return begun }}
	s.files = files.New(node, s.guarded, d.proxmox(), log)
	s.protection = protect.New(node, s.guarded, d.proxmox(), log)
	s.mirrors = d.newMirrors(node, s.protection)
	d.services = s
	d.mu.Unlock()
	d.member <- s
}

// currentServices returns the services, or why there is no node.
func (d *daemon) currentServices() (*services, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.services != nil:
		return d.services, nil
	case d.removed != nil:
		return nil, d.removed
	case errors.Is(d.lacks, replica.ErrTwice):
		return nil, d.lacks
	case d.lacks != nil:
		return nil, fmt.Errorf("the agent waits for its data directory: %w", d.lacks)
	}
	return nil, replica.ErrNoIdentity
}

// currentNode returns nil if there is no node.
func (d *daemon) currentNode() *replica.Node {
	if s, err := d.currentServices(); err == nil {
		return s.node
	}
	return nil
}

// whyNoNode returns the error for a request that needs a part which starts with the node.
func (d *daemon) whyNoNode() error {
	_, err := d.currentServices()
	return cmp.Or(err, replica.ErrNoIdentity)
}
