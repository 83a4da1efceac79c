package disarm

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"trinas/agent/internal/timing"
	"trinas/agent/pve"
)

// site is three hosts with one /etc/pve, in virtual time. Its CRM follows update_crm_commands and handle_disarm
// in Manager.pm of pve-ha-manager 5.2.0.
type site struct {
	t      *testing.T
	dir    string
	isOld  bool // it has no disarm-ha
	stalls bool // it never completes the disarming

	mu           sync.Mutex
	random       *rand.Rand
	online       map[string]context.CancelFunc // ends that host's Restore
	queue        []string
	mode, state  string
	policy       string
	policyInHand string // as the LRMs have last read it
}

var hostNames = []string{"n1", "n2", "n3"}

func (s *site) start(t *testing.T, seed uint64) {
	s.t, s.dir, s.random, s.online = t, t.TempDir(), rand.New(rand.NewPCG(seed, 0)), map[string]context.CancelFunc{}
	s.write("priv/authkey.key", "")
	s.write("ha/resources.cfg", "vm: 100\n")
	s.state = "disarmed"
	for _, name := range hostNames {
		s.boot(name)
	}
	go func() {
		for timing.Sleep(t.Context(), 10*time.Second) == nil {
			s.change(s.round)
		}
	}()
	time.Sleep(10*time.Second + s.upTo(10*time.Second))
}

func (s *site) upTo(d time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return 1 + time.Duration(s.random.Int64N(int64(d)))
}

func (s *site) write(name, content string) {
	path := filepath.Join(s.dir, name)
	if old, err := os.ReadFile(path); err == nil && string(old) == content {
		return
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path+"~", []byte(content), 0o600), os.Rename(path+"~", path)); err != nil {
		s.t.Error(err)
	}
}

// change calls do with the lock, and then writes the files.
func (s *site) change(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
	status, nodes := "{}", []string{`"gone": {"ip": "192.0.2.9"}`}
	if s.mode != "" {
		status = fmt.Sprintf(`{"disarm": {"mode": %q, "state": %q}}`, s.mode, s.state)
	}
	for _, name := range hostNames {
		if s.online[name] != nil {
			nodes = append(nodes, fmt.Sprintf(`%q: {"online": 1}`, name))
		}
	}
	s.write("ha/crm_commands", strings.Join(s.queue, "\n"))
	s.write("ha/manager_status", status)
	s.write("datacenter.cfg", "ha: shutdown_policy="+s.policy)
	s.write(".members", fmt.Sprintf(`{"cluster": {"quorate": %d}, "nodelist": {%s}}`, len(s.online)/2, strings.Join(nodes, ",")))
}

func (s *site) round() {
	if s.policyInHand = s.policy; len(s.online) < 2 {
		return
	}
	if !s.stalls {
		s.state = "disarmed"
	}
	for _, command := range s.queue {
		if mode, disarms := strings.CutPrefix(command, "disarm-ha "); !disarms {
			s.mode = ""
		} else if s.mode == "" {
			s.mode, s.state = mode, "disarming"
		}
	}
	s.queue = nil
}

func (s *site) run(ctx context.Context, command string, args ...string) (err error) {
	if timing.Sleep(ctx, s.upTo(4*time.Second)) != nil {
		return ctx.Err()
	}
	s.change(func() {
		switch {
		case len(s.online) < 2, command == "ha-manager" && s.isOld:
			err = errors.New("exit status 255")
		case command == "ha-manager":
			s.queue = append(s.queue, strings.Join(args[1:], " "))
		default:
			s.policy = strings.TrimPrefix(args[3], "shutdown_policy=")
		}
	})
	return err
}

func (s *site) host(name string) Host {
	return Host{Dir: pve.Dir(s.dir), Name: name, Run: s.run, Say: func(string) {}}
}

func (s *site) boot(name string) {
	ctx, cancel := context.WithCancel(s.t.Context())
	booted := time.Now()
	s.change(func() { s.online[name] = cancel })
	go s.host(name).Restore(ctx, func() time.Duration { return time.Since(booted) })
}

func (s *site) powerOff(name string) {
	s.change(func() {
		s.online[name]()
		delete(s.online, name)
	})
}

const testDeadline = 5 * time.Minute

func (s *site) suspend(name string, others ...string) (Outcome, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), SuspendTimeout)
	defer cancel()
	return s.host(name).Suspend(ctx, others, time.Now().Add(testDeadline))
}

// expectGuestsStop fails if HA would keep its guests running at a shutdown now, or wait to freeze them.
func (s *site) expectGuestsStop() {
	s.change(func() {
		if disarmed := s.mode == ourMode && s.state == "disarmed"; s.policyInHand == "freeze" ||
			!disarmed && (s.mode == "freeze" || s.policyInHand == blockingPolicy) {
			s.t.Errorf("HA blocks the shutdown: mode %q (%s), policy %s", s.mode, s.state, s.policyInHand)
		}
	})
}

func (s *site) expectRestored(mode, policy string) {
	s.t.Helper()
	records, err := pve.Dir(s.dir).Shutdowns()
	s.change(func() {
		if s.mode != mode || s.policy != policy || len(s.queue)+len(records) > 0 || err != nil {
			s.t.Errorf("HA has %q and %s instead of %q and %s, with the queue %q and the records %v (%v)", s.mode, s.policy, mode, policy, s.queue, records, err)
		}
	})
}
