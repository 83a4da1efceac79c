package imageusers

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"trinas/agent/image"
	"trinas/agent/internal/timing"
	"trinas/nfsgw/drive"
	"trinas/replica"
)

const (
	retryEvery  = 250 * time.Millisecond // of a deferred deactivation
	releaseWait = 5 * time.Second        // for a deactivation that no caller waits for
)

type imageName struct{ volume, path string }

func nameOf(volumeName, file string) imageName { return imageName{volumeName, path.Clean("/" + file)} }

// deferral is a deactivation that waits for an image's users. A restart of the agent drops it: the
// image then stays active, which is in nobody's way.
type deferral struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// Claim is ClaimForTask for a caller that may be starting a guest.
func (n *Node) Claim(ctx context.Context, volumeName, path string) (already bool, err error) {
	return n.ClaimForTask(ctx, volumeName, path, "")
}

// ClaimForTask activates an image for a type of Proxmox's tasks, by the rules in start.go. It cancels a deferred
// deactivation.
func (n *Node) ClaimForTask(ctx context.Context, volumeName, path, task string) (already bool, err error) {
	if err := n.prepareClaim(ctx, volumeName, path); err != nil {
		return false, err
	}
	if already, err = n.base.Claim(ctx, volumeName, path); err != nil {
		return false, err
	}
	deadline := time.Now().Add(answerWait)
	err = n.excludeOthers(ctx, volumeName, path, task)
	for errors.Is(err, errNoAnswer) && time.Now().Before(deadline) && timing.Sleep(ctx, time.Second) == nil {
		if _, err = n.base.Claim(ctx, volumeName, path); err == nil {
			err = n.excludeOthers(ctx, volumeName, path, task)
		}
	}
	if err == nil {
		return already, nil
	}
	if !already {
		n.release(volumeName, path)
	}
	return false, fmt.Errorf("image %s: %w", path, err)
}

// ClaimForMigration is Claim on the target of a live migration.
func (n *Node) ClaimForMigration(ctx context.Context, volumeName, path, sourceHost string) (already bool, err error) {
	if err := n.prepareClaim(ctx, volumeName, path); err != nil {
		return false, err
	}
	return n.base.ClaimForMigration(ctx, volumeName, path, sourceHost)
}

// prepareClaim prevents the deactivation of an image in the background, and calls excludeOutdated.
func (n *Node) prepareClaim(ctx context.Context, volumeName, path string) error {
	n.mu.Lock()
	if n.claimed != nil {
		n.claimed[nameOf(volumeName, path)] = true
	}
	n.mu.Unlock()
	if err := n.cancelDeferred(ctx, nameOf(volumeName, path)); err != nil {
		return err
	}
	return n.excludeOutdated(ctx, volumeName, path)
}

// excludeOutdated keeps an activation from reviving a fenced guest or its cached writes. Like the activation, it does
// not wait on a node that is cut off.
func (n *Node) excludeOutdated(ctx context.Context, volumeName, path string) error {
	if err := n.refuseFencedGuest(ctx, volumeName, path); err != nil {
		return fmt.Errorf("image %s: %w", path, err)
	}
	err := n.UnlessCutOff(ctx, volumeName, func(ctx context.Context) error {
		return n.disks.BeforeActivation(ctx, drive.Name(volumeName, path))
	})
	if errors.Is(err, replica.ErrCutOff) {
		return fmt.Errorf("image %s: %w", path, err)
	}
	return err
}

// TakeOver activates an image and fences the named nodes, after it has discarded outdated cached writes.
func (n *Node) TakeOver(ctx context.Context, volumeName, path string, from []string) (already bool, err error) {
	if err := n.excludeOutdated(ctx, volumeName, path); err != nil {
		return false, err
	}
	return n.base.TakeOver(ctx, volumeName, path, from)
}

// Deactivate deactivates an image that has no user on this node. Otherwise that happens when the last
// one has closed it, and the error is an *image.DeferredError.
func (n *Node) Deactivate(ctx context.Context, volumeName, path string) error {
	s, err := n.ImageState(ctx, volumeName, path)
	if err != nil {
		return fmt.Errorf("deactivate in volume %q: %w", volumeName, err)
	}
	holders, err := n.deactivateUnheld(ctx, volumeName, s)
	if len(holders) == 0 {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.deferDeactivation(volumeName, s)
	return &image.DeferredError{Users: n.describe(holders)}
}

// deferDeactivation deactivates an image once it has no user, unless a Claim comes first. The caller holds mu.
func (n *Node) deferDeactivation(volumeName string, s replica.ImageState) {
	if name := nameOf(volumeName, s.Path); n.deferred[name] == nil {
		waiting, cancel := context.WithCancel(n.life)
		d := &deferral{cancel: cancel, done: make(chan struct{})}
		n.deferred[name] = d
		go func() {
			defer close(d.done)
			defer cancel()
			n.deactivateLater(waiting, volumeName, s)
			n.mu.Lock()
			defer n.mu.Unlock()
			delete(n.deferred, name)
		}()
	}
}

// ReleaseStale deactivates those of the images on this node for which stale is true, in the background.
// It leaves out what Claim has activated since New. It is to be called once, and stale may be nil.
func (n *Node) ReleaseStale(ctx context.Context, stale func(path string) bool) {
	defer func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.claimed = nil
	}()
	if stale == nil {
		return
	}
	for volumeName, path := range n.ActiveHere(ctx) {
		if !stale(path) {
			continue
		}
		s, err := n.ImageState(ctx, volumeName, path)
		n.mu.Lock()
		if err == nil && !n.claimed[nameOf(volumeName, path)] {
			n.deferDeactivation(volumeName, s)
		}
		n.mu.Unlock()
	}
}

func (n *Node) deactivateUnheld(ctx context.Context, volumeName string, s replica.ImageState) ([]drive.Holder, error) {
	return n.disks.IfUnheld(ctx, s.Volume, s.File, func() error { return n.base.Deactivate(ctx, volumeName, s.Path) })
}

// deactivateLater tries until it is done or waiting ends. A try is not cut short by that, so that it
// cannot overtake the activation that has ended the wait.
func (n *Node) deactivateLater(waiting context.Context, volumeName string, s replica.ImageState) {
	for timing.Sleep(waiting, retryEvery) == nil {
		holders, err := n.deactivateUnheld(n.life, volumeName, s)
		if len(holders) > 0 {
			continue
		}
		if err != nil {
			n.log.Debug("a deferred deactivation has failed", "volume", volumeName, "image", s.Path, "err", err)
		}
		return
	}
}

func (n *Node) cancelDeferred(ctx context.Context, name imageName) error {
	n.mu.Lock()
	d := n.deferred[name]
	n.mu.Unlock()
	if d == nil {
		return nil
	}
	d.cancel()
	select {
	case <-d.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("image %s of volume %q: an earlier deactivation waits for a primary: %w", name.path[1:], name.volume, ctx.Err())
	}
}

// Rollback refuses images that have a user. With idle the caller knows that nothing uses them through
// a mount either. Then an activation on another node is stale, and that node is fenced: its kernel may still hold writes.
func (n *Node) Rollback(ctx context.Context, volumeName, name string, paths []string, idle bool) error {
	fail := func(err error) error {
		return fmt.Errorf("roll back to snapshot %q in volume %q: %w", name, volumeName, err)
	}
	for _, path := range paths {
		use, err := n.Use(ctx, volumeName, path)
		if err != nil {
			return fail(err)
		}
		if len(use.Users) > 0 {
			return fail(fmt.Errorf("image %s: %w and open in %s: stop that first", path, replica.ErrImageInUse, image.UsersText(use.Users)))
		}
		if !idle || len(use.Idle) == 0 {
			continue
		}
		already, err := n.TakeOver(ctx, volumeName, path, use.Idle)
		if err != nil {
			return fail(err)
		}
		if !already {
			defer n.release(volumeName, path)
		}
	}
	return n.base.Rollback(ctx, volumeName, name, paths, idle)
}

// release deactivates an image that was activated for a rollback, or for a start that is refused.
func (n *Node) release(volumeName, path string) {
	ctx, cancel := context.WithTimeout(n.life, releaseWait)
	defer cancel()
	if err := n.Deactivate(ctx, volumeName, path); err != nil && !errors.As(err, new(*image.DeferredError)) {
		n.log.Debug("an unused image stays active", "volume", volumeName, "image", path, "err", err)
	}
}
