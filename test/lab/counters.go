package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
)

// MetricsConfig is the part of Options.Config that Node.Metric needs.
const MetricsConfig = "[metrics]\nlisten = \"" + metricsAddress + "\"\n"

const metricsAddress, profileAddress = "127.0.0.1:7371", "127.0.0.1:6060"

// ErrNoMetric means that the agent does not export a metric, for example because it is too old.
var ErrNoMetric = errors.New("no such metric")

// get returns a page that the agent serves on an address in its namespace.
func (n *Node) get(ctx context.Context, url string) ([]byte, error) {
	dial := func(ctx context.Context, _, address string) (conn net.Conn, err error) {
		nsErr := inNamespace(n.NS, func() { conn, err = new(net.Dialer).DialContext(ctx, "tcp4", address) })
		return conn, errors.Join(nsErr, err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("node %s: get %s: %w", n.Name, url, err)
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("node %s: read %s: %w", n.Name, url, err)
	}
	return page, nil
}

// Profile records where the agent spends processor time, in the format of pprof. It needs
// Options.Profiles.
func (n *Node) Profile(ctx context.Context, seconds int) ([]byte, error) {
	return n.Pprof(ctx, fmt.Sprint("profile?seconds=", seconds))
}

// Pprof returns one of the agent's runtime profiles, such as "heap?gc=1". It needs Options.Profiles.
func (n *Node) Pprof(ctx context.Context, profile string) ([]byte, error) {
	return n.get(ctx, "http://"+profileAddress+"/debug/pprof/"+profile)
}

// Metric returns the value of the first series of one of the agent's Prometheus metrics.
func (n *Node) Metric(ctx context.Context, name string) (float64, error) {
	page, err := n.Metrics(ctx)
	if err != nil {
		return 0, err
	}
	value, err := page.Value(name)
	if err != nil {
		return 0, fmt.Errorf("node %s: %w", n.Name, err)
	}
	return value, nil
}

// Metrics is an agent's page for Prometheus.
type Metrics string

// Metrics returns all of the agent's metrics at one moment.
func (n *Node) Metrics(ctx context.Context) (Metrics, error) {
	page, err := n.get(ctx, "http://"+metricsAddress+"/metrics")
	return Metrics(page), err
}

// Value returns the value of a metric's first series.
func (m Metrics) Value(name string) (float64, error) {
	for line := range strings.Lines(string(m)) {
		if strings.HasPrefix(line, name+"{") || strings.HasPrefix(line, name+" ") {
			fields := strings.Fields(line)
			return strconv.ParseFloat(fields[len(fields)-1], 64)
		}
	}
	return 0, fmt.Errorf("%s: %w", name, ErrNoMetric)
}

// Sum returns the sum of all series of a metric.
func (m Metrics) Sum(name string) (sum float64, err error) {
	_, err = m.Value(name)
	for line := range strings.Lines(string(m)) {
		if value, failure := Metrics(line).Value(name); failure == nil {
			sum += value
		}
	}
	return sum, err
}

// ReceivedBytes returns the kernel's count of the bytes that the node has received from the lab's
// network, headers included. A restart of the agent does not reset it.
func (n *Node) ReceivedBytes() (int64, error) { return n.portCounter(0) }

// SentBytes is the same for the bytes that it has sent.
func (n *Node) SentBytes() (int64, error) { return n.portCounter(8) }

// portCounter returns a column of the node's port in /proc/net/dev.
func (n *Node) portCounter(column int) (count int64, err error) {
	var table []byte
	nsErr := inNamespace(n.NS, func() { table, err = os.ReadFile("/proc/thread-self/net/dev") })
	if err = errors.Join(nsErr, err); err == nil {
		_, counters, _ := strings.Cut(string(table), " eth0:")
		fields := strings.Fields(counters)
		_, err = fmt.Sscan(strings.Join(fields[min(column, len(fields)):], " "), &count)
	}
	if err != nil {
		return 0, fmt.Errorf("node %s: the counters of its port: %w", n.Name, err)
	}
	return count, nil
}

// Events counts the events in the node's log whose name begins with name, such as "resync-begin".
func (n *Node) Events(name string) (int, error) {
	log, err := os.ReadFile(n.LogFile())
	if err != nil {
		return 0, fmt.Errorf("node %s: %w", n.Name, err)
	}
	return bytes.Count(log, eventField(name)), nil
}

// eventField is how an event appears in an agent's log.
func eventField(name string) []byte { return []byte("event=" + name) }
