package inside

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"trinas/replica"
	"trinas/test/lab"
)

func (r *round) formCluster(ctx context.Context) error {
	if err := r.lab.Form(ctx); err != nil {
		return err
	}
	return r.lab.CreateVolume(ctx, volumeName)
}

// startAgents returns once all replicas are up to date.
func (r *round) startAgents(ctx context.Context) error {
	for _, n := range r.lab.Nodes {
		if err := n.Launch(ctx); err != nil {
			return err
		}
	}
	defer r.say("the agents run")
	return r.awaitReplicas(ctx)
}

func (r *round) signalAgents(signal syscall.Signal) {
	for _, n := range r.lab.Nodes {
		n.Kill(signal)
	}
}

// freezeAgents returns once all threads of the agents have stopped.
func (r *round) freezeAgents() error {
	r.signalAgents(syscall.SIGSTOP)
	for _, n := range r.lab.Nodes {
		if err := unix.Waitid(unix.P_PID, n.PID(), &unix.Siginfo{}, unix.WSTOPPED, nil); err != nil {
			return fmt.Errorf("freeze the agent of %s: %w", n.Name, err)
		}
	}
	return nil
}

// awaitReplicas waits until all replicas have logged what the primary had applied at the call.
func (r *round) awaitReplicas(ctx context.Context) error {
	target := uint64(0)
	return await(ctx, r.lab.Nodes[0], "all replicas", func() error {
		v, err := r.lab.Nodes[0].Volume(ctx, volumeName)
		if err != nil {
			return err
		}
		if target == 0 && v.Primary != "" {
			for _, s := range v.Replicas {
				target = max(target, s.Applied)
			}
		}
		isBehind := func(s replica.ReplicaStatus) bool {
			return s.State != replica.UpToDate || s.Synced < target
		}
		if target == 0 || len(v.Replicas) != nodes || slices.ContainsFunc(v.Replicas, isBehind) {
			return fmt.Errorf("they are %+v", v.Replicas)
		}
		return nil
	})
}

// awaitResyncs waits until no replica is marked as resyncing. One that has caught up keeps the mark until its
// next checkpoint, and a rescue trusts none of its bytes meanwhile.
func (r *round) awaitResyncs(ctx context.Context) error {
	return await(ctx, r.lab.Nodes[0], "the end of all resyncs", func() error {
		marks, err := filepath.Glob(filepath.Join(r.lab.Dir, "*/data/volumes/*/resyncing"))
		if len(marks) > 0 {
			return fmt.Errorf("%v remain", marks)
		}
		return err
	})
}

// await waits until check succeeds. It asks seldom, because the emulated CPU has no time to spare.
func await(ctx context.Context, n *lab.Node, what string, check func() error) error {
	return n.Await(ctx, what, func(context.Context) (bool, error) {
		err := check()
		if err != nil {
			time.Sleep(100 * time.Millisecond)
		}
		return err == nil, err
	})
}

// expectNoDamage fails if an agent has met damage in this boot, even if it has repaired it.
func (r *round) expectNoDamage() error {
	for _, n := range r.lab.Nodes {
		for _, event := range []string{"verify-damage", "verify-repaired", "verify-note-lost", "file-damaged", "cluster-file-bad", "read-refused",
			"disk-read-error", "replica-failed", "replica-missing", "log-failed", "node-set-back", "node-diskless"} {
			if count, err := n.Events(event); err != nil {
				return err
			} else if count > 0 {
				return fmt.Errorf("%s has logged the event %s", n.Name, event)
			}
		}
	}
	return nil
}
