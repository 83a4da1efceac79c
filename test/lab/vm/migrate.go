package vm

import (
	"context"
	"fmt"
	"time"

	"trinas/test/internal/wait"
	"trinas/test/lab"
)

// Migration is what QEMU says of a move (query-migrate).
type Migration struct {
	Downtime time.Duration // the machine stood still
	Total    time.Duration
	Bytes    int64 // of memory that went over
}

// downtimeLimit is how short QEMU must expect the standstill to be before it stops the machine: Proxmox's
// default (migrate_downtime of qm.conf(5)).
const downtimeLimit = 100 * time.Millisecond

// Migrate moves the machine, live, to one that was started with Incoming uri. It returns once to runs
// on, and this one stands still for good: end it by Kill.
func (m *Machine) Migrate(ctx context.Context, to *Machine, uri string) (Migration, error) {
	moved, err := m.transfer(ctx, to, uri)
	if err != nil {
		return moved, err
	}
	return moved, to.awaitRunning(ctx)
}

// awaitRunning waits until the machine runs.
func (m *Machine) awaitRunning(ctx context.Context) error {
	var status struct {
		Running bool `json:"running"`
	}
	return wait.Poll(ctx, lab.PollInterval, func() (bool, error) {
		err := m.qmp.do("query-status", nil, &status)
		return status.Running, err
	})
}

func (m *Machine) transfer(ctx context.Context, to *Machine, uri string) (Migration, error) {
	if err := m.qmp.do("migrate-set-parameters", map[string]any{"downtime-limit": downtimeLimit.Milliseconds()}, nil); err != nil {
		return Migration{}, err
	}
	if err := m.qmp.do("migrate", map[string]any{"uri": uri}, nil); err != nil {
		return Migration{}, err
	}
	var state struct {
		Status   string `json:"status"`
		Error    string `json:"error-desc"`
		Downtime int64  `json:"downtime"`   // ms
		Total    int64  `json:"total-time"` // ms
		RAM      struct {
			Transferred int64 `json:"transferred"`
		} `json:"ram"`
	}
	err := wait.Poll(ctx, lab.PollInterval, func() (bool, error) {
		err := m.qmp.do("query-migrate", nil, &state)
		switch state.Status {
		case "failed", "cancelled":
			return false, fmt.Errorf("machine %s does not move to %s: %s: %s", m.Name, to.Name, state.Status, state.Error)
		}
		return state.Status == "completed", err
	})
	ms := time.Millisecond
	return Migration{time.Duration(state.Downtime) * ms, time.Duration(state.Total) * ms, state.RAM.Transferred}, err
}
