package daemon

import (
	"context"
	"fmt"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/reclaim"
	"trinas/agent/internal/setup"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/text"
)

// This file gives a new node its data directory and its address.

// unsuitableError means that this host lacks the disk or the network for a join. Asking another
// member does not help, and one without settings would admit the node without them.
type unsuitableError struct{ error }

// host describes this machine for package setup.
func (d *daemon) host() setup.Host {
	d.mu.Lock()
	defer d.mu.Unlock()
	h := setup.This(d.config, d.configFile)
	h.DefaultDir, h.ThinPools = d.defaultDir, d.thinPools
	if helper, ok := dataHelper(); ok {
		h.Grant = helper.Directory
	}
	return h
}

// joinSettings returns what this member passes on to a joining node (replica.Options.Settings).
func (d *daemon) joinSettings(node *replica.Node) (replica.JoinSettings, error) {
	return d.host().Settings(node.Address(), node.Subnet())
}

// plan chooses the data directory and the address. token is for r.Member, if there is one.
func (d *daemon) plan(ctx context.Context, name, token string, r setup.Request) (p setup.Plan, err error) {
	h := d.host()
	if h.ListensAt(r.Member) {
		return p, fmt.Errorf("%s is this node's own address: name a node that is a member of the cluster", r.Member)
	}
	if r.Member != "" {
		if r.Inherited, err = replica.AskSettings(ctx, replica.Options{Version: d.version}, name, r.Member, token); err != nil {
			return p, err
		}
	}
	if p, err = h.Plan(ctx, r); err != nil {
		return p, unsuitableError{err}
	}
	return p, nil
}

// inDataDir switches to dir, and calls create there. If that fails, the agent returns to its former
// directory. The caller holds d.entering.
func (d *daemon) inDataDir(dir string, create func() error) error {
	former, files := d.config.DataDir, d.files
	if dir == former {
		if err := d.host().RenewAccess(); err != nil {
			return unsuitableError{err}
		}
		return create()
	}
	lock, undo, err := d.host().Adopt(dir)
	if err != nil {
		return unsuitableError{err}
	}
	d.setDataDir(dir, d.filesIn(dir))
	if err := create(); err != nil {
		d.setDataDir(former, files)
		if undoErr := undo(); undoErr != nil {
			return fmt.Errorf("%w (and the next start will use %s: %v)", err, dir, undoErr)
		}
		return err
	}
	d.releaseDataDir()
	d.lock = lock
	return nil
}

func (d *daemon) setDataDir(dir string, files disk.FS) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.config.DataDir, d.files = dir, files
}

// report describes and logs the disk and the network of a new member.
func (d *daemon) report(name string, p setup.Plan) control.Setup {
	var links []string
	if d.config.PVE.Dir != "" {
		corosync, _ := d.proxmox().Corosync() // without that file there is no link to warn about
		links = corosync.Node(name).Addresses
	}
	s := d.host().Describe(p, links)
	d.log.Info("this node has chosen its disk and its network", "event", "node-set-up", "path", s.DataDir, "device", s.Device,
		"mount", s.Mount, "type", s.FileSystem, "free", text.Bytes(s.FreeBytes), "address", s.Address, "network", s.Network, "interface", s.Interface)
	for _, warning := range s.Warnings {
		d.log.Warn("this node's set-up needs attention", "event", "setup-warning", "cause", warning)
	}
	return s
}

// applyKernelSettings is for a data node of a cluster.
func (d *daemon) applyKernelSettings() {
	helper, ok := dataHelper()
	if !ok || len(reclaim.Pending("/")) == 0 {
		return
	}
	if err := helper.KernelSettings(); err != nil {
		d.log.Warn("this node's set-up needs attention", "event", "setup-warning", "cause", err.Error()+": see trinas check")
	}
}

// checkNotMoved fails if trinas node move-data has taken the node away since the agent read its
// configuration. The agent would otherwise wait for a cluster in the empty old directory.
func (d *daemon) checkNotMoved() error {
	if d.configFile == "" {
		return nil
	}
	choice, err := config.LoadChoice(d.configFile)
	if err != nil || choice.DataDir == d.config.DataDir {
		return nil // a file that was broken since the start does not stop this run
	}
	return fmt.Errorf("the data directory has changed to %s since the agent started: start the agent again", choice.DataDir)
}

// followChoice asks for another run if trinas prepare or trinas node resume has chosen a data directory. It is
// for an agent that has no node.
func (d *daemon) followChoice() error {
	if d.configFile == "" || !d.entering.TryLock() { // a cluster is being created or joined
		return nil
	}
	defer d.entering.Unlock()
	choice, err := config.LoadChoice(d.configFile)
	if err != nil || choice.DataDir == d.config.DataDir || d.currentNode() != nil {
		return nil // a file that was broken since the start does not stop this run
	}
	d.setDataDir(choice.DataDir, d.files)
	return &nextRun{}
}

// setJoinError shows in the status why an automatic join has failed, or clears it.
func (d *daemon) setJoinError(why string) {
	d.mu.Lock()
	d.joinError = why
	member := d.services != nil
	d.mu.Unlock()
	switch {
	case member: // the admin has joined it meanwhile
	case why == "":
		d.systemd.Status(control.Waiting)
	default:
		d.systemd.Status("cannot join automatically: " + text.Line(why))
	}
}
