package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/cli/monitorcmd"
	"trinas/replica"
	"trinas/test/need"
)

// This file runs the commands that trinas health recommends. The scenarios are in advice_*_test.go.

// adviceScenario produces problems on real agents, and ends each one with the command in its advice.
type adviceScenario struct {
	name   string
	checks []string // the problems that it must end
	run    func(*admin)
}

var adviceScenarios = []adviceScenario{
	{"members", []string{"no-cluster", "no-redundancy", "node-unreachable", "node-removed"}, adviseOnMembers},
	{"spare node", []string{"node-diskless", "node-unreachable"}, adviseOnSpareNode},
	{"disks", []string{"node-diskless", "replica-failed", "replica-damaged", "file-damaged"}, adviseOnDisks},
	{"space", []string{"volume-near-quota", "volume-full", "writes-refused", "bad-blocks"}, adviseOnSpace},
	{"pools", []string{"pool-failed", "pool-move-failed", "pool-missing"}, adviseOnPools},
	{"protection", []string{"exception-unused", "guest-unprotected", "trash-bypassed", "guest-not-mirrored", "mirror-paused"}, adviseOnProtection},
	{"restore tests", []string{"test-failed", "guest-untested", "test-copy-left"}, adviseOnRestoreTests},
}

// Goal: the advice of trinas health works as it is printed. Method: each scenario takes the command, and
// the node to run it on, from the problem's text. It fills in only the placeholders in capitals.
func TestAdvice(t *testing.T) {
	need.LongRun(t)
	var all sync.WaitGroup // the scenarios mostly wait, and t.Parallel would run only one on each core
	for _, s := range adviceScenarios {
		all.Go(func() { t.Run(s.name, s.test) })
	}
	all.Wait()
}

func (s adviceScenario) test(t *testing.T) {
	a := &admin{t: t, ended: map[string]bool{}}
	s.run(a)
	if got := slices.Sorted(maps.Keys(a.ended)); !slices.Equal(got, slices.Sorted(slices.Values(s.checks))) {
		t.Errorf("the scenario has ended %q, and adviceScenarios lists %q", got, s.checks)
	}
}

// admin reads the advice in one scenario.
type admin struct {
	t     *testing.T
	ended map[string]bool // by check
}

func (a *admin) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

// adviceNode is an agent that can be restarted.
type adviceNode struct {
	*clitest.Site
	admin   *admin
	cluster map[string]*adviceNode
}

// newNode starts an agent that belongs to no cluster, and adds it to the nodes of a site.
func (a *admin) newNode(site map[string]*adviceNode, name string) *adviceNode {
	c := agenttest.Config(a.t)
	agenttest.MoveToMemory(a.t, &c)
	return a.newNodeWith(site, name, c)
}

func (a *admin) newNodeWith(site map[string]*adviceNode, name string, c config.Config) *adviceNode {
	n := &adviceNode{&clitest.Site{T: a.t, Proxmox: a.t.TempDir()}, a, site}
	c.Node.Name, c.StateDir, c.Log.StuckAfter = name, filepath.Join(n.Proxmox, "state"), config.Duration(2*time.Second)
	n.Config, site[name] = c, n
	n.File("trinas.toml", fmt.Sprintf("data_dir = '%s'\nstate_dir = '%s'\n", c.DataDir, c.StateDir))
	n.start()
	return n
}

// adopt makes a running site of one node available to the admin.
func (a *admin) adopt(s *clitest.Site) *adviceNode {
	n := &adviceNode{s, a, map[string]*adviceNode{}}
	n.cluster[s.Config.Node.Name] = n
	return n
}

func (n *adviceNode) start() {
	n.T.Helper()
	n.Client, n.Stop = agenttest.Start(n.T, n.Config, func(ctx context.Context, c config.Config) error {
		err := clitest.RunAgent()(ctx, c)
		if errors.As(err, new(*replica.RemovedError)) && ctx.Err() == nil {
			err = clitest.RunAgent()(ctx, c) // as systemd does
		}
		return err
	})
	agenttest.WaitFor(n.T, n.Client, "a start", func(st control.Status) bool {
		return st.Agent.State == control.Running || st.Agent.State == control.Waiting || st.Agent.Removed != ""
	})
}

// whileStopped calls change between a stop and a start of the agent.
func (n *adviceNode) whileStopped(change func() error) {
	n.T.Helper()
	n.admin.must(errors.Join(n.Stop(), change()))
	n.start()
}

// join runs the join command in the output of another command.
func (n *adviceNode) join(out string) {
	n.T.Helper()
	n.Says(regexp.MustCompile(`join \S+ --token .*`).FindString(out), "")
}

// awaitHealth returns the problems that trinas health prints, once wanted accepts them.
func (n *adviceNode) awaitHealth(what string, wanted func([]replica.Problem) bool) []replica.Problem {
	n.T.Helper()
	ctx, cancel := context.WithTimeout(n.T.Context(), 2*time.Minute)
	defer cancel()
	for ; ; time.Sleep(50 * time.Millisecond) {
		var h replica.ClusterHealth
		out, _ := clitest.Run(n.T, "health", "--json", "--socket", n.Config.Control.Socket) // the error is the verdict
		n.admin.must(json.Unmarshal([]byte(out), &h))
		if !slices.ContainsFunc(h.Problems, isCheck("agent-down")) && wanted(h.Problems) {
			return h.Problems
		}
		if ctx.Err() != nil {
			n.T.Fatalf("%s does not report %s:\n%s", n.Config.Node.Name, what, monitorcmd.HealthReport(h))
		}
	}
}

func isCheck(check string) func(replica.Problem) bool {
	return func(p replica.Problem) bool { return p.Check == check }
}

func (n *adviceNode) awaitOK() {
	n.T.Helper()
	n.awaitHealth("OK", func(l []replica.Problem) bool { return len(l) == 0 })
}

// advised is a problem, as one node has reported it.
type advised struct {
	replica.Problem
	on       *adviceNode
	followed bool
}

// problem waits until trinas health on this node reports a problem.
func (n *adviceNode) problem(check string) *advised {
	n.T.Helper()
	l := n.awaitHealth(check, func(l []replica.Problem) bool { return slices.ContainsFunc(l, isCheck(check)) })
	p := l[slices.IndexFunc(l, isCheck(check))]
	n.T.Logf("%s: %s\nnext: %s", check, p.Text, p.Next)
	return &advised{Problem: p, on: n}
}

// afterCommand finds where the sentence continues after a command, and the node that it names for it.
var afterCommand = regexp.MustCompile(`(?: prints)? on (n\d)\b|[,;)]| (after|before|or) |$`)

// command returns the advice's command that begins with these words, and the node to run it on. fill has
// pairs of a placeholder and its value.
func (p *advised) command(words string, fill ...string) (line string, on *adviceNode) {
	p.on.T.Helper()
	_, rest, found := strings.Cut(p.Next, "trinas "+words)
	if !found {
		p.on.T.Fatalf("the advice for %s lacks trinas %s: %s", p.Check, words, p.Next)
	}
	end, on := afterCommand.FindStringSubmatchIndex(rest), p.on
	if end[2] >= 0 {
		on = p.on.cluster[rest[end[2]:end[3]]]
	}
	p.followed = true
	return strings.NewReplacer(fill...).Replace(words + rest[:end[0]]), on
}

// follow runs that command, which must succeed, and returns its output.
func (p *advised) follow(words string, fill ...string) string {
	p.on.T.Helper()
	line, on := p.command(words, fill...)
	return on.Says(line, "")
}

// ends waits until the problem is gone.
func (p *advised) ends() {
	p.on.T.Helper()
	p.on.awaitHealth("the end of "+p.Check, func(l []replica.Problem) bool { return !slices.ContainsFunc(l, isCheck(p.Check)) })
	if p.followed {
		p.on.admin.ended[p.Check] = true
	}
}

// flipByte damages a file. A second call repairs it.
func flipByte(path string, offset int) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	content[offset] ^= 1
	return os.WriteFile(path, content, 0o600)
}
