package daemon

import (
	"context"

	"trinas/agent/internal/preflight"
	"trinas/replica"
)

// watchNextStart has health report what would make the next start fail.
func (d *daemon) watchNextStart(ctx context.Context, node *replica.Node) {
	if d.options.LoadConfig == nil {
		return
	}
	scope := preflight.Member
	if d.diskFailure != nil {
		scope = preflight.Diskless
	}
	_, inUnit := dataHelper()
	go d.nextStart.Run(ctx, node.Name(), preflight.Subject{Load: d.options.LoadConfig, ConfigFile: d.configFile, InUnit: inUnit}, scope)
}
