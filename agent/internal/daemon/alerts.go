package daemon

import (
	"context"
	"encoding/json"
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
		Disk: files, Log: d.log.With("node", node.Name()),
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

// answerAlert answers the requests about alerts.
func (d *daemon) answerAlert(ctx context.Context, from, topic string, body []byte) ([]byte, error) {
	monitor := d.alerts.Load()
	switch {
	case monitor == nil:
		return nil, errors.New("the agent is starting: try again in a few seconds")
	case topic == alert.CheckTopic:
		return json.Marshal(monitor.Check(ctx))
	case topic == alert.TestTopic:
		return json.Marshal(monitor.Test(ctx))
	}
	return monitor.Exchange(from, body)
}
