package daemon

import (
	"net"
	"net/http"

	"trinas/agent/load"
	"trinas/agent/metrics"
)

// serveMetrics serves the agent's metrics at metrics.listen. If that fails, the agent runs without them.
func (d *daemon) serveMetrics() {
	address := d.config.Metrics.Listen
	if address == "" {
		return
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		d.metricsEnded(err)
		return
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", metrics.Handler(metrics.Source{
		Version: d.version, Node: d.metricsNode, Gateway: d.currentGateway, Disks: d.diskStats, Load: d.ownLoad, Points: d.guestPoints, Copies: d.guestCopies,
	}))
	d.metrics = serveWeb(l, ownNames(hostsFile), mux, d.metricsEnded)
}

func (d *daemon) metricsEnded(err error) {
	d.noteUnserved("metrics.listen", err)
	d.log.Warn("metrics are not served", "event", "metrics-ended", "address", d.config.Metrics.Listen, "cause", err)
}

// metricsNode is the node, as an interface that is nil while there is none.
func (d *daemon) metricsNode() metrics.Node {
	if node := d.currentNode(); node != nil {
		return node
	}
	return nil
}

// ownLoad returns this machine's newest load report, or nil if there is none yet.
func (d *daemon) ownLoad() *load.Report {
	keeper := d.loadMonitor()
	if keeper == nil {
		return nil
	}
	return keeper.Own()
}
