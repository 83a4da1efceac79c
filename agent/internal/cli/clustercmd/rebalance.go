package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/text"
)

// rebalancePatience is how long --apply waits for a move that copies nothing, for an obstacle to pass,
// and for a node to reclaim space. It outlasts an election, and the restart of an agent.
const rebalancePatience = time.Minute

func (c *Commands) volumeRebalance() *cobra.Command {
	var scope replica.RebalanceScope
	var apply bool
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Even out the nodes' free space by moving replicas",
		Long: `Shows the moves that would even out the free space of each pool. With --apply it makes them, one
after the other. Each new replica is synchronized before the old one is deleted, and the volumes
stay in service.

A replica moves only to a healthy node that has the volume's pool, and keeps 15 % of it free. A move
must raise the lower free space of its two nodes by a quarter of the data that it copies, and by 1 %
of the pool. Volumes that lack their full redundancy stay where they are.

--from moves all replicas off one node instead, and the node stays a member. That restores the
redundancy while the node or one of its pools is down. It also uses Degraded nodes. With --apply,
the command fails if a replica has to stay.

You can interrupt the command. The current move then continues in the background, and no other one
begins. Run the command again to continue.`,
		Example: `  trinas volume rebalance
  trinas volume rebalance --apply
  trinas volume rebalance --from n3 --pool hdd --apply`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, name := range []string{"from", "pool"} {
				if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
					return fmt.Errorf("--%s is empty: give a name, or leave the flag out", name)
				}
			}
			r := &rebalancer{client: c.Client(), scope: scope, line: base.NewProgress(c.ErrOut, c.JSON), patience: rebalancePatience}
			defer r.line.End()
			run := r.plan
			if apply {
				run = r.apply
			}
			plan, err := run(cmd.Context())
			if r.line.End(); err != nil {
				return err
			}
			result := rebalanceResult{plan, apply}
			if err := c.Print(term.Show(result, func(result rebalanceResult) string { return result.text(scope) })); err != nil {
				return err
			}
			if apply && scope.From != "" && slices.ContainsFunc(plan.Omitted, func(o replica.RebalanceOmission) bool { return o.Volume != "" }) {
				return fmt.Errorf("some replicas stay on %s: fix the causes that are listed, and run the command again", scope.From)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&apply, "apply", false, "make the moves, and show their progress")
	cmd.Flags().StringVar(&scope.From, "from", "", "move all replicas off this `node`")
	cmd.Flags().StringVar(&scope.Pool, "pool", "", "move only the replicas in this `pool`")
	_ = cmd.RegisterFlagCompletionFunc("from", func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return c.NodeNames(cmd), cobra.ShellCompDirectiveNoFileComp
	})
	_ = cmd.RegisterFlagCompletionFunc("pool", cobra.NoFileCompletions)
	return cmd
}

// rebalanceResult is the JSON of trinas volume rebalance.
type rebalanceResult struct {
	replica.RebalancePlan
	Applied bool `json:"applied"`
}

func (r rebalanceResult) text(scope replica.RebalanceScope) string {
	var b strings.Builder
	if len(r.Moves) > 0 {
		moves := term.NewTable("VOLUME", "POOL", "FROM", "TO", "SIZE")
		for _, m := range r.Moves {
			moves.Printf("%s\t%s\t%s\t%s\t%s\n", m.Volume, m.Pool, m.From, m.To, text.Bytes(m.Bytes))
		}
		space := term.NewTable("POOL", "NODE", "FREE BEFORE", "FREE AFTER")
		for _, s := range r.Space {
			space.Printf("%s\t%s\t%s\t%s\n", s.Pool, s.Node, text.Bytes(s.FreeBytes), text.Bytes(s.FreeAfterBytes))
		}
		b.WriteString(moves.String() + "\n" + space.String() + "\n")
	}
	var reasons []string
	for _, o := range r.Omitted {
		if !slices.Contains(reasons, o.Reason) { // a node is left out of each of its pools
			reasons = append(reasons, o.Reason)
			b.WriteString("Left out: " + o.Reason + "\n")
		}
	}
	switch {
	case len(r.Moves) > 0 && r.Applied:
		b.WriteString("These moves are complete.\n")
	case len(r.Moves) > 0:
		b.WriteString("Nothing has moved yet. To make these moves, add --apply.\n")
	case scope.From != "":
		b.WriteString("No replica is left that could move off " + scope.From + ".\n")
	default:
		b.WriteString("No move would even out the free space by enough to be worth its copy.\n")
	}
	return b.String()
}

// rebalancer makes the moves of one plan. It stores nothing: the cluster finishes a move that has begun,
// and the next run plans the rest.
type rebalancer struct {
	client   *control.Client
	scope    replica.RebalanceScope
	line     *base.Progress
	patience time.Duration
}

func (r *rebalancer) status(ctx context.Context) (*replica.Status, error) {
	st, err := r.client.Status(ctx)
	if err == nil && st.Status == nil {
		err = errors.New("this node is not running as a member of a cluster: see trinas status")
	}
	return st.Status, err
}

func (r *rebalancer) plan(ctx context.Context) (replica.RebalancePlan, error) {
	st, err := r.status(ctx)
	if err != nil {
		return replica.RebalancePlan{}, err
	}
	return replica.PlanRebalance(st, r.scope)
}

// apply plans only once. Free space lags behind a move, so a new plan after each one could move too much.
func (r *rebalancer) apply(ctx context.Context) (plan replica.RebalancePlan, err error) {
	if _, err := r.plan(ctx); err != nil { // a wrong name is reported before any wait
		return plan, err
	}
	if err := r.awaitRunningMoves(ctx); err != nil {
		return plan, fmt.Errorf("wait for the moves that were running: %w; run the command again to continue", err)
	}
	if plan, err = r.plan(ctx); err != nil {
		return plan, err
	}
	for i, m := range plan.Moves {
		r.line.Note(fmt.Sprintf("Move %d of %d: %s from %s to %s, %s", i+1, len(plan.Moves), m.Volume, m.From, m.To, text.Bytes(m.Bytes)))
		if err := r.move(ctx, m); err != nil {
			return plan, fmt.Errorf("move %d of %d, of volume %s from %s to %s: %w; a move that has begun continues in the background, "+
				"and running the command again plans the rest", i+1, len(plan.Moves), m.Volume, m.From, m.To, err)
		}
	}
	return plan, nil
}

// awaitRunningMoves waits for the moves of an interrupted run. An evacuation waits only for those
// that leave its node. It redirects one that goes there.
func (r *rebalancer) awaitRunningMoves(ctx context.Context) error {
	st, err := r.status(ctx)
	if err != nil {
		return err
	}
	for _, v := range st.Volumes {
		if len(v.Leaving) == 0 || r.scope.From != "" && !slices.Contains(v.Leaving, r.scope.From) {
			continue
		}
		r.line.Note(fmt.Sprintf("Waiting until %s has left %s", v.Name, strings.Join(v.Leaving, ", ")))
		if err := r.awaitMove(ctx, v.Name, v.Leaving[0]); err != nil {
			return err
		}
	}
	return nil
}

func (r *rebalancer) move(ctx context.Context, m replica.PlannedMove) error {
	err := r.await(ctx, func(st *replica.Status) (done bool, obstacle error) {
		obstacle = replica.CheckPlannedMove(st, r.scope, m)
		return obstacle == nil, obstacle
	})
	if err == nil {
		err = r.client.MoveVolume(ctx, m.Volume, m.From, m.To)
	}
	if err != nil {
		return err
	}
	return r.awaitMove(ctx, m.Volume, m.From)
}

// awaitMove waits until a volume's replica has left a node, and that node has reclaimed its space.
func (r *rebalancer) awaitMove(ctx context.Context, volume, from string) error {
	var pool string
	var wantFreeBytes uint64
	err := r.await(ctx, func(st *replica.Status) (done bool, obstacle error) {
		i := slices.IndexFunc(st.Volumes, func(v replica.VolumeStatus) bool { return v.Name == volume })
		if i < 0 {
			return true, nil // deleted meanwhile
		}
		v := st.Volumes[i]
		over, how := moveEnd(v, from, movesOf(*st))
		if over && how != "" { // the primary's report may still list the old replica
			return false, errors.New(how)
		}
		if over {
			return true, nil
		}
		pool = v.Settings[cluster.PoolSetting]
		if free, known := freeBytesOn(st, from, pool); known {
			wantFreeBytes = free + v.UsedBytes/2
		}
		if !slices.ContainsFunc(v.Replicas, func(r replica.ReplicaStatus) bool { return r.State == replica.SyncTarget }) {
			return false, fmt.Errorf("no replica of %s is being synchronized (see trinas health)", volume)
		}
		r.line.Say(how)
		return false, nil
	})
	if err != nil || r.scope.From != "" { // an evacuation does not need the space that it frees
		return err
	}
	return r.awaitFreeSpace(ctx, from, pool, wantFreeBytes)
}

// awaitFreeSpace gives a node time to delete a replica, because the next move or plan depends on that
// space. It is no failure if the space does not appear: guests may have used it.
func (r *rebalancer) awaitFreeSpace(ctx context.Context, node, pool string, wantBytes uint64) error {
	began := time.Now()
	return r.await(ctx, func(st *replica.Status) (done bool, obstacle error) {
		free, known := freeBytesOn(st, node, pool)
		return !known || free >= wantBytes || time.Since(began) >= r.patience, nil
	})
}

func freeBytesOn(st *replica.Status, node, pool string) (bytes uint64, known bool) {
	for _, n := range st.Nodes {
		if p, has := n.Pool(pool); has && n.Name == node {
			return p.FreeBytes, p.Unavailable == ""
		}
	}
	return 0, false
}

// await calls look with each status until it is done. It returns an obstacle that has lasted for r.patience.
func (r *rebalancer) await(ctx context.Context, look func(*replica.Status) (done bool, obstacle error)) error {
	unhindered := time.Now()
	return timing.Poll(ctx, base.PollInterval, func() (bool, error) {
		st, err := r.status(ctx)
		if err != nil {
			return false, err
		}
		done, obstacle := look(st)
		if obstacle == nil {
			unhindered = time.Now()
		} else if !done && time.Since(unhindered) >= r.patience {
			return false, obstacle
		}
		return done, nil
	})
}
