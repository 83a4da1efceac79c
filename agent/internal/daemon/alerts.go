package daemon

import (
	"context"
	"errors"
	"os"
	"time"

	"trinas/agent/internal/alert"
	"trinas/replica"
)

// alertVariable names the socket of trinas-alert.service in the agent's environment. The unit sets
// it, because sendmail does not work in its sandbox. Without it the agent sends no mail, so test
// agents never do.
const alertVariable = "TRINAS_ALERT_SOCKET"

// watchHealth starts the alerts. They end with ctx, or when the node stops itself.
func (d *daemon) watchHealth(ctx context.Context, node *replica.Node) error {
	c := d.config.Alert
	_, files := d.ownDir()
	o := alert.Options{
		Node: node, Channel: alert.Local{Config: c}, Passive: c.Command == "",
		Delay: time.Duration(c.Delay), Interval: time.Duration(c.Interval),
		Drilling: d.isDrilling, Disk: files, Log: d.log.With("node", node.Name()),
	}
	if socket := os.Getenv(alertVariable); socket != "" {
		o.Channel, o.Passive = alert.Service(socket), c.Command == "" && c.Mail == ""
	}
	monitor, err := unlessDiskHangs(d, func() *alert.Monitor { return alert.NewMonitor(o) }, nil)
	if err != nil {
		return err
	}
	d.alerts.Store(monitor)
	ctx, cancel := context.WithCancel(ctx)
	d.background.Go(func() { monitor.Run(ctx) })
	d.background.Go(func() {
		defer cancel()
		select {
		case <-node.Done():
		case <-ctx.Done():
		}
	})
	return nil
}

// alertMonitor returns the monitor of alerts once it runs.
func (d *daemon) alertMonitor() (*alert.Monitor, error) {
	if monitor := d.alerts.Load(); monitor != nil {
		return monitor, nil
	}
	return nil, errors.New("the agent is starting: try again in a few seconds")
}

func (d *daemon) alertProblems() []replica.Problem {
	if monitor := d.alerts.Load(); monitor != nil {
		return monitor.Problems()
	}
	return nil
}
