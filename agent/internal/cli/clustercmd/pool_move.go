package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

// This file follows the move that trinas volume set --pool begins.

func poolOfReplica(r replica.ReplicaStatus) string { return cmp.Or(r.Pool, replica.DefaultPool) }

// followPoolMove prints the result of a trinas volume set that has changed the pool, and waits for the move
// if that is wanted.
func (c *Commands) followPoolMove(ctx context.Context, set volumeSetter, wait bool) error {
	begun := term.Result{Value: set.result, Text: func() string {
		return set.words + fmt.Sprintf("Volume %s is moving to pool %s, one replica at a time; see trinas status.\n", set.volume, text.Line(set.pool))
	}}
	if set.result["done"] = wait; !wait {
		return c.Print(begun)
	}
	move := poolMove{volume: set.volume, pool: set.pool}
	return c.move(ctx, true, term.Say(set.result, "All replicas of %s are in pool %s.\n", set.volume, set.pool),
		func(context.Context, *control.Client) error {
			if c.JSON {
				return nil
			}
			return c.Print(begun)
		}, move.progress)
}

// poolMove is the move of a volume to a pool.
type poolMove struct {
	volume, pool string
	seen         bool // the agent's status has had the setting
}

// progress says whether the move is over, and how far it is or why it has stopped.
func (m *poolMove) progress(st replica.Status) (over bool, how string) {
	i := slices.IndexFunc(st.Volumes, func(v replica.VolumeStatus) bool { return v.Name == m.volume })
	if i < 0 {
		return true, fmt.Sprintf("volume %s was deleted meanwhile", m.volume)
	}
	v := st.Volumes[i]
	if now := v.Pool(); now != m.pool && m.seen {
		return true, fmt.Sprintf("the pool of volume %s was changed to %s meanwhile: see trinas status", v.Name, now)
	} else if now != m.pool {
		return false, ""
	}
	m.seen = true
	var parts []string
	moved, all := 0, len(v.DataNodes())
	for _, r := range v.Replicas {
		move := r.PoolMove
		connected := slices.ContainsFunc(st.Nodes, func(n replica.NodeStatus) bool { return n.Name == r.Node && n.Connected })
		switch {
		case r.Role == replica.RoleWitness:
		case !connected:
			parts = append(parts, r.Node+" is unreachable")
		case move == nil && r.State == replica.UpToDate && poolOfReplica(r) == m.pool:
			moved++
		default:
			stopped, part := replicaMoveOf(v.Name, r, m.pool)
			if stopped {
				return true, part
			}
			if part != "" {
				parts = append(parts, part)
			}
		}
	}
	if moved == all {
		return true, ""
	}
	return false, strings.Join(append([]string{fmt.Sprintf("%s: %d of %d replicas in pool %s", v.Name, moved, all, m.pool)}, parts...), "; ")
}

// replicaMoveOf says how far a replica's move to a pool is, or why it has stopped.
func replicaMoveOf(volume string, r replica.ReplicaStatus, pool string) (stopped bool, how string) {
	switch move := r.PoolMove; {
	case r.State == replica.Failed:
		return true, fmt.Sprintf("the replica of %s on %s has failed: see trinas health; the move continues once that is repaired", volume, r.Node)
	case move == nil && r.State != replica.UpToDate:
		return false, fmt.Sprintf("%s is %s", r.Node, r.State)
	case move == nil || move.To != pool: // that node has yet to learn of the change
		return false, ""
	case move.Failure != "":
		return true, fmt.Sprintf("the replica of %s on %s cannot move to pool %s: %s; the node tries again every minute, see trinas health",
			volume, r.Node, pool, move.Failure)
	case move.Stuck:
		return false, r.Node + " makes no progress, because the guests write faster than it copies: see trinas health"
	case move.Waits != "":
		return false, r.Node + " waits: " + move.Waits
	default:
		return false, fmt.Sprintf("%s has copied %s of %s", r.Node, text.Bytes(move.DoneBytes), text.Bytes(move.TotalBytes))
	}
}
