package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/problem"
	"trinas/replica"
)

func testOptions(c config.Config) Options {
	return Options{Config: c, Version: "0.0.0-test", Log: slog.New(slog.DiscardHandler)}
}

// runAgent runs a daemon, after adjust has changed its fields.
func runAgent(adjust ...func(*daemon)) agenttest.RunFunc {
	return func(ctx context.Context, c config.Config) error {
		d := newDaemon(testOptions(c))
		for _, change := range adjust {
			change(d)
		}
		return d.Run(ctx)
	}
}

func startAgent(t *testing.T, c config.Config, adjust ...func(*daemon)) (*control.Client, func() error) {
	t.Helper()
	return agenttest.Start(t, c, runAgent(adjust...))
}

// Goal: a node is opened with the derived limits, which the status shows, and finds its own address
// again at the next start.
func TestDaemon_DerivedLimits(t *testing.T) {
	a := agenttest.StartCluster(t, 1, runAgent())[0]
	st, err := a.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	d := newDaemon(testOptions(a.Config))
	if got := d.knownAddress(); got != a.Config.Peer.Listen {
		t.Errorf("known address %q, want %q", got, a.Config.Peer.Listen)
	}
	limits := st.Agent.Limits
	if limits.LogBytes < 256<<20 || limits.LogBytes != st.Log.LimitBytes || limits.TableBytes <= 0 || limits.ResyncBytesPerSecond != 256<<20 {
		t.Errorf("limits %+v, log %+v", limits, st.Log)
	}
	o := d.replicaOptions(config.Limits{LogBytes: 1, LogIndexBytes: 2, TableBytes: 3, ResyncBytesPerSecond: 4}, 5)
	if o.LogBytes != 1 || o.LogIndexBytes != 2 || o.TableBytes != 3 || o.ResyncBytesPerSecond != 4 || o.PortBytesPerSecond != 5 || o.NoCompression ||
		o.VerifyBytesPerSecond != 32<<20 || !o.VerifyRateFollowsData {
		t.Errorf("default options: %+v", o)
	}
	d.config.Verify.Rate = config.MiB
	if o := d.replicaOptions(limits, 0); o.VerifyBytesPerSecond != 1<<20 || o.VerifyRateFollowsData {
		t.Errorf("explicit verify.rate: %+v", o)
	}
}

// Goal: an address for other hosts is served beside the node's own, also when no
// interface has it yet.
func TestDaemon_FurtherAddress(t *testing.T) {
	c := agenttest.Config(t)
	port := netip.MustParseAddrPort(c.NFS.Listen[0]).Port()
	c.NFS.Listen = append(c.NFS.Listen, fmt.Sprintf("192.0.2.1:%d", port))
	if err := c.Validate(); err != nil {
		t.Fatal(err)
	}
	client, _ := startAgent(t, c)
	agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
	if _, err := client.Init(t.Context(), "home", ""); err != nil {
		t.Fatal(err)
	}
	agenttest.WaitFor(t, client, "both addresses", func(st control.Status) bool {
		return len(strings.Split(st.Agent.NFS, ",")) == 2 && strings.HasPrefix(st.Agent.NFS, c.NFS.Listen[0])
	})
}

// Goal: health names a configured port that another program has.
func TestDaemon_PortNotServed(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer taken.Close()
	c := agenttest.Config(t)
	c.Metrics.Listen = taken.Addr().String()
	client, _ := startAgent(t, c)
	agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
	_, err = client.Init(t.Context(), "home", "")
	must(t, err)
	agenttest.WaitFor(t, client, "the problem", func(st control.Status) bool {
		return st.Status != nil && slices.ContainsFunc(st.Health.Problems, func(p replica.Problem) bool {
			return problem.PortNotServed.Matches(p) && strings.Contains(p.Text, "metrics.listen")
		})
	})
}

// Goal: an agent that cannot start says why in one line and leaves nothing behind.
func TestDaemon_CannotStart(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	c := agenttest.Config(t)
	c.NFS.Listen = config.Addresses{taken.Addr().String()}
	err = newDaemon(testOptions(c)).Run(t.Context())
	if err == nil || !strings.Contains(err.Error(), "nfs.listen") || strings.Contains(err.Error(), "\n") {
		t.Errorf("port taken: %v", err)
	}
	lock, err := datadir.Exclusive(c.DataDir)
	if err != nil {
		t.Fatalf("the directory is still held: %v", err)
	}
	lock.Release()

	c = agenttest.Config(t)
	o := testOptions(c)
	o.Pprof = "0.0.0.0:0"
	err = Run(t.Context(), o)
	if err == nil || !strings.Contains(err.Error(), "loopback") {
		t.Errorf("profiles for everybody: %v", err)
	}
}
