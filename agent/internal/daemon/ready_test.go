package daemon

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/problem"
	"trinas/replica"
)

// Goal: an agent that starts does not say READY to systemd while its cluster has no majority, although it answers
// on its socket, and does when the others come. Method: real agents; systemd is a socket of the test's.
func TestDaemon_ReadyWhenServing(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	// ready waits for READY so long.
	ready := func(wait time.Duration) bool {
		t.Helper()
		if err := systemd.SetReadDeadline(time.Now().Add(wait)); err != nil {
			t.Fatal(err)
		}
		b := make([]byte, 4096)
		for {
			n, err := systemd.Read(b)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				return false
			}
			if err != nil {
				t.Fatal(err)
			}
			if strings.Contains(string(b[:n]), "READY=1") {
				return true
			}
		}
	}
	var configs []config.Config
	var agents []*control.Client
	var stops []func() error
	for _, name := range []string{"n1", "n2", "n3"} {
		c := agenttest.Config(t)
		c.Node = config.Node{Name: name, Given: true}
		agent, stop := startAgent(t, c)
		agenttest.WaitFor(t, agent, "waiting", agenttest.InState(control.Waiting))
		configs, agents, stops = append(configs, c), append(agents, agent), append(stops, stop)
	}
	if _, err := agents[0].Init(t.Context(), "home", ""); err != nil {
		t.Fatal(err)
	}
	for _, agent := range agents[1:] {
		inv, err := agents[0].Token(t.Context())
		if err == nil {
			err = agent.Join(t.Context(), "", inv.Address, inv.Token)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := agents[0].CreateVolume(t.Context(), "vms", 0); err != nil {
		t.Fatal(err)
	}
	for _, stop := range stops {
		if err := stop(); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("NOTIFY_SOCKET", path)
	agent, _ := startAgent(t, configs[0])
	agenttest.WaitFor(t, agent, "running", agenttest.InState(control.Running))
	if ready(2 * time.Second) {
		t.Error("READY without a majority")
	}
	startAgent(t, configs[1])
	for range 2 {
		if !ready(20 * time.Second) {
			t.Fatal("no READY of each, and two of three nodes are there")
		}
	}
}

// Goal: a lone node of Proxmox lets logins continue soon. Elsewhere, and while the nodes only lack disks, READY waits.
// It outlasts an election's wait.
func TestReadyLimit(t *testing.T) {
	st := replica.Status{Nodes: []replica.NodeStatus{{Connected: true}, {}, {}}}
	if onProxmox, elsewhere := readyLimit(st, true), readyLimit(st, false); onProxmox != aloneWait || elsewhere != readyWait {
		t.Errorf("a lone node waits for %s on Proxmox, and for %s elsewhere", onProxmox, elsewhere)
	}
	if st.Nodes[1].Connected = true; readyLimit(st, true) != readyWait {
		t.Errorf("a majority waits for %s", readyLimit(st, true))
	}
	if st.Health.Problems = []replica.Problem{{Check: problem.ElectionWaits.Name}}; readyLimit(st, true) <= electionWait {
		t.Errorf("an election is awaited for %s", readyLimit(st, true))
	}
}
