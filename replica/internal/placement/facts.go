package placement

import (
	"context"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// FailoverWait is how long an admin's command waits for a volume's primary. It covers several elections.
const FailoverWait = 10 * time.Second

// facts is a set of what a command has to know about volumes.
type facts int

const (
	sizes  facts = 1 << iota // every replica reports its size, except up to release 0.6.0
	states                   // only a primary knows which replicas are UpToDate
)

// gather returns the other nodes' reports once they have the facts of all volumes. It waits for that while a volume
// is failing over, for at most FailoverWait. Otherwise it returns an error.
func (p *Planner) gather(ctx context.Context, wanted facts, volumes ...volume.ID) (map[uint64]status.Report, error) {
	for try, began := 0, p.Clock(); ; try++ {
		reports := p.Peers.Gather(ctx)
		mayCome, err := p.checkFacts(new(p.Status(reports)), wanted, volumes)
		if !mayCome || p.Clock()-began >= FailoverWait || p.Pause(ctx, try) != nil {
			return reports, err
		}
	}
}

// AwaitStates returns the other nodes' reports once they show which replicas of the volumes are UpToDate, or after
// FailoverWait. A single round may follow an election too closely, or lack the report of a busy primary.
func (p *Planner) AwaitStates(ctx context.Context, volumes []cluster.Volume) map[uint64]status.Report {
	var ids []volume.ID
	for _, v := range volumes {
		ids = append(ids, v.ID)
	}
	reports, _ := p.gather(ctx, states, ids...) // the caller judges what is missing
	return reports
}

// checkFacts returns an error for the first volume that lacks a fact. mayCome says that its failover will end that.
func (p *Planner) checkFacts(st *status.Status, wanted facts, volumes []volume.ID) (mayCome bool, err error) {
	for _, id := range volumes {
		failsOver := status.IsFailingOver(st, id)
		if _, err := status.SizeOf(st, id); err != nil && wanted&sizes != 0 {
			return failsOver, err
		}
		if failsOver && wanted&states != 0 {
			return true, fmt.Errorf("volume %s is without a majority that is known to have every write, as during a failover: "+
				"try again when trinas status shows its replicas UpToDate", p.Cluster.VolumeName(id))
		}
	}
	return false, nil
}

// sizeOf returns the space that a volume uses, according to the reports at hand.
func (p *Planner) sizeOf(id volume.ID) (bytes uint64, err error) {
	return status.SizeOf(new(p.Status(nil)), id)
}
