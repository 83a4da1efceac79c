package placement

import (
	"context"
	"slices"
	"time"

	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// FailoverWait is how long an admin's command waits for a volume's primary. It covers several elections.
const FailoverWait = 10 * time.Second

// GatherAfterFailover returns the other nodes' reports once none of the volumes is failing over, or after
// FailoverWait. Only a primary reports a volume's size and the state of its replicas. So during a failover,
// a command would take good replicas for outdated, and any disk for large enough.
func (p *Planner) GatherAfterFailover(ctx context.Context, volumes ...volume.ID) map[uint64]status.Report {
	for try, began := 0, p.Clock(); ; try++ {
		reports := p.Peers.Gather(ctx)
		st := p.Status(reports)
		waits := slices.ContainsFunc(volumes, func(id volume.ID) bool { return status.IsFailingOver(&st, id) })
		if !waits || p.Clock()-began >= FailoverWait || p.Pause(ctx, try) != nil {
			return reports
		}
	}
}
