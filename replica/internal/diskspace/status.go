package diskspace

import (
	"errors"
	"time"

	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
	"trinas/replica/text"
)

// minReportedRequest keeps the noise of a fast disk out of the status.
const minReportedRequest = 20 * time.Millisecond

// StatusOf describes a pool of this node.
func (m *Monitor) StatusOf(p *pool.Pool) status.PoolStatus {
	ps := status.PoolStatus{Name: p.Name, Path: p.Path(), ReadErrors: p.ReadErrors.Count(m.Clock())}
	if _, err := p.Dir(); err != nil {
		unavailable, _ := errors.AsType[*pool.Unavailable](err)
		ps.Unavailable = unavailable.Cause
		return ps
	}
	ps.Slow, ps.Stalled = p.Health.Trouble(), p.Health.IsStalled()
	if took := p.Health.RequestTime(); took >= minReportedRequest {
		ps.RequestMs = took.Milliseconds()
	}
	space := m.Of(p)
	ps.TotalBytes, ps.FreeBytes, ps.Lack = space.TotalBytes(), space.AboveReserve(), space.Shortage()
	return ps
}

// Problems reports that the volumes' tables have reached their memory limit.
func (m *Monitor) Problems() (l status.Problems) {
	if m.TablesAreFull() {
		l.Add(status.MetadataFull, status.OnNodes(m.Name), "delete snapshots, or raise memory.tables on that node",
			"the volumes' metadata on %s has reached its memory limit of %s, so it refuses snapshots and clones", m.Name, text.Bytes(uint64(m.TableBytes)))
	}
	return l
}
