package daemon

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/grant"
	"trinas/agent/internal/setup"
	"trinas/replica"
	"trinas/replica/disk"
)

// This file gives the node the directories of its named pools.

// poolCheckTimeout bounds the checks of a pool's new directory. A hard disk may have to spin up.
const poolCheckTimeout = 30 * time.Second

// openPool is replica.Options.OpenPool. The node calls it every second while a pool is unavailable, so it
// logs nothing, and changes nothing in a directory that holds no pool.
func (d *daemon) openPool(path string) (disk.FS, error) {
	err := setup.LookForPool(path)
	if helper, ok := dataHelper(); ok && err == nil {
		if err = helper.Pool(path); err != nil {
			err = fmt.Errorf("the agent cannot get access to %s: %w", path, err)
		}
	}
	if err == nil {
		err = grant.NoteRootUseOfPool(path)
	}
	if err != nil {
		return nil, err
	}
	return d.tree(path), nil
}

// AddPool implements control.PoolAgent.
func (d *daemon) AddPool(ctx context.Context, name string, dir control.PoolDir) (control.Pool, error) {
	node, err := d.poolNode()
	if err != nil {
		return control.Pool{}, err
	}
	return d.withPoolDir(ctx, node, name, dir, poolsExcept(node, name), func(path string) error { return node.AddPool(ctx, name, path) })
}

// MovePool answers control.Client.MovePool.
func (d *daemon) MovePool(ctx context.Context, name string, dir control.PoolDir) (control.Pool, error) {
	node, err := d.poolNode()
	if err != nil {
		return control.Pool{}, err
	}
	// The pool's own directories are allowed: the command is repeated, or reverses a move.
	others := slices.DeleteFunc(node.Pools(), func(p replica.PoolStatus) bool {
		return p.Path == filepath.Clean(dir.Path) && (p.Name == name || p.MovesTo == name)
	})
	return d.withPoolDir(ctx, node, name, dir, others, func(path string) error { return node.MovePool(ctx, name, path) })
}

// RemovePool implements control.PoolAgent.
func (d *daemon) RemovePool(ctx context.Context, name string) error {
	node, err := d.poolNode()
	if err != nil {
		return err
	}
	return node.RemovePool(ctx, name)
}

// RebuildPool implements control.PoolAgent.
func (d *daemon) RebuildPool(ctx context.Context, name string, dir control.PoolDir) (control.Pool, error) {
	node, err := d.poolNode()
	if err != nil {
		return control.Pool{}, err
	}
	oldPath, err := node.CheckRebuildPool(name)
	if err != nil {
		return control.Pool{}, err
	}
	if dir.Path == "" {
		dir.Path = oldPath
	}
	var volumes []string
	pool, err := d.withPoolDir(ctx, node, name, dir, poolsExcept(node, name), func(path string) (err error) {
		volumes, err = node.RebuildPool(ctx, name, path)
		return err
	})
	pool.Rebuilds = volumes
	return pool, err
}

// poolNode returns the node, if it can have pools.
func (d *daemon) poolNode() (*replica.Node, error) {
	switch s, err := d.currentServices(); {
	case err != nil:
		return nil, err
	case s.node.IsWitness():
		return nil, &control.Error{Text: "this node is a witness, and stores no data", Hint: "run the command on a data node"}
	case d.diskFailure != nil:
		return nil, &control.Error{Text: "this node runs without its data disk, and so without its pools", Hint: "repair that first: see trinas health"}
	default:
		return s.node, nil
	}
}

func poolsExcept(node *replica.Node, name string) []replica.PoolStatus {
	return slices.DeleteFunc(node.Pools(), func(p replica.PoolStatus) bool { return p.Name == name })
}

// withPoolDir checks the new directory of a pool, which shares no disk with the others, and passes it to use.
func (d *daemon) withPoolDir(ctx context.Context, node *replica.Node, name string, dir control.PoolDir, others []replica.PoolStatus,
	use func(path string) error) (control.Pool, error) {
	if !d.changingPool.TryLock() { // two commands could choose the same file system
		return control.Pool{}, &control.Error{Text: "another pool is being added, moved or rebuilt on this node", Hint: "try again in a minute"}
	}
	defer d.changingPool.Unlock()
	dir.Path = filepath.Clean(dir.Path)
	h := d.host()
	if helper, ok := dataHelper(); ok {
		h.Grant = helper.NewPool
	}
	type prepared struct {
		pool control.Pool
		undo func()
		err  error
	}
	done := make(chan prepared, 1)
	go func() { // it is left behind if the disk hangs
		var p prepared
		if p.undo, p.err = h.PreparePool(dir, others); p.err == nil {
			p.pool = h.DescribePool(name, dir.Path)
		}
		done <- p
	}()
	var p prepared
	select {
	case p = <-done:
	case <-time.After(poolCheckTimeout):
		p.err = errors.New("its disk does not answer: see journalctl -k; if that disk has failed, unmount it (umount --lazy), and mount another")
	case <-ctx.Done():
		p.err = ctx.Err()
	}
	if p.err != nil {
		return control.Pool{}, fmt.Errorf("directory %s for pool %s: %w", dir.Path, name, p.err)
	}
	if err := use(dir.Path); err != nil {
		waitAtMost(abandonTimeout, func(context.Context) { p.undo() })
		return control.Pool{}, err
	}
	p.pool.Node = node.Name()
	return p.pool, nil
}

// whyCloseHangs names the disk that keeps the node from closing.
func whyCloseHangs(node *replica.Node) string {
	if name := node.HangingPool(); name != "" {
		return "the disk of pool " + name + " hangs, and this process cannot end before the kernel gives that disk up"
	}
	return "the disk under the data directory hangs"
}
