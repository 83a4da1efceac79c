package protect

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/store"
	"trinas/replica"
)

// Proxmox activates a guest's disks before it starts it, so an active disk may be in use. But it also leaves
// them active after a resize or a clone. This file tells the two apart.

// Users finds the processes that have an image open over NBD (imageusers.Node).
type Users interface {
	Use(ctx context.Context, volumeName, path string) (image.Use, error)
}

// runIfStopped carries out a plan, unless the guest may be running or the request is a dry run.
func (r *restoration) runIfStopped(ctx context.Context, req control.RestoreRequest) (undo string, err error) {
	if req.Disk != "" && r.current.standalone { // a disk can stay active after it was unplugged
		req.Idle = r.usedBy[place{r.steps[0].Volume, r.steps[0].to}] == ""
	}
	asserted := req.Stopped && req.Takeover
	if !asserted {
		err = r.checkStopped(ctx, req.Idle)
	}
	if err != nil || req.DryRun {
		return "", err
	}
	if asserted || req.Idle {
		if err := r.releaseAll(ctx); err != nil {
			return "", err
		}
	}
	return r.run(ctx)
}

// checkStopped refuses a guest that has an active disk. With idle, Proxmox has said that the guest is stopped,
// and only a disk that is open counts.
func (r *restoration) checkStopped(ctx context.Context, idle bool) error {
	for _, d := range r.affected().protected() {
		in := r.volumeOf(d)
		state, err := r.node.ImageState(ctx, in.Name, string(d.Path))
		switch {
		case err != nil || len(state.Writers) == 0:
		case idle:
			err = r.checkClosed(ctx, in, string(d.Path))
		case r.current.standalone && r.usedBy[d.place()] != "":
			err = fmt.Errorf("%s: %w on %s, and guest %s has it: detach it there, or restore beside it with --as NUMBER",
				d.Path, replica.ErrImageInUse, strings.Join(state.Writers, " and "), r.usedBy[d.place()])
		default:
			err = fmt.Errorf("%s: %w on %s: stop the guest, or restore beside it with --as NUMBER; if it is stopped, run trinas image deactivate there",
				d.Path, replica.ErrImageInUse, strings.Join(state.Writers, " and "))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *restoration) checkClosed(ctx context.Context, in store.Volume, file string) error {
	use, err := r.users.Use(ctx, in.Name, file)
	switch unknown := slices.Concat(use.Outdated, use.Unreachable); {
	case err != nil:
		return err
	case len(use.Users) > 0:
		return fmt.Errorf("%s: %w and open in %s: stop that first", file, replica.ErrImageInUse, image.UsersText(use.Users))
	case len(unknown) > 0:
		return fmt.Errorf("%s: %w on %s, which does not say whether it is open: run trinas image deactivate there", file, replica.ErrImageInUse, strings.Join(unknown, " and "))
	}
	return nil
}

// releaseAll ends the activations of a stopped guest's disks.
func (r *restoration) releaseAll(ctx context.Context) error {
	for _, d := range r.affected().protected() {
		in := r.volumeOf(d)
		state, err := r.node.ImageState(ctx, in.Name, string(d.Path))
		if err == nil && len(state.Writers) > 0 {
			err = r.release(ctx, in, string(d.Path), state.Writers)
		}
		if err != nil {
			return fmt.Errorf("deactivate %s: %w", d.Path, err)
		}
	}
	return nil
}

// release leaves an image inactive, and this node free to change it. It fences the nodes in from, whose
// kernels may still hold writes.
func (s *Service) release(ctx context.Context, in store.Volume, file string, from []string) error {
	if _, err := s.node.TakeOver(ctx, in.Name, file, from); err != nil {
		return err
	}
	return s.node.Deactivate(ctx, in.Name, file)
}
