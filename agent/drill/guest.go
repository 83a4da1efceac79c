package drill

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"trinas/agent/internal/program"
)

const (
	guestPoll    = 200 * time.Millisecond // between two checks of a guest's node
	guestTimeout = 5 * time.Minute        // of one move
	pingEvery    = 100 * time.Millisecond
)

// Guest is a guest of Proxmox that is pinged during a drill. In a handover drill it moves with the primary,
// either by live migration (qm migrate), or by a stop and a start through Proxmox HA. It needs Proxmox's
// programs, and fping or ping. A Guest serves for one drill.
type Guest struct {
	ID      int
	Address string // "": ask the guest agent
	HA      bool   // ha-manager relocate instead of a live migration

	stop  context.CancelFunc
	ended chan struct{}

	mu     sync.Mutex // guards the fields below
	report GuestReport
	window Window
	last   time.Time
	err    error // why the pings have failed
}

// GuestReport has the measurements of a guest.
type GuestReport struct {
	ID      int         `json:"vmid"`
	Address string      `json:"address"`
	Pings   Window      `json:"pings"` // the replies, and the pauses between them; a ping is sent every 100 ms
	Moves   []GuestMove `json:"moves"`
}

// GuestMove is one move of a guest, from the command until the guest answers on the other node.
type GuestMove struct {
	From    string        `json:"from"`
	To      string        `json:"to"`
	Took    time.Duration `json:"took_ns"`
	Longest time.Duration `json:"longest_ns"` // the longest time without a reply to a ping
}

// Start begins to ping, until Stop.
func (g *Guest) Start(ctx context.Context) error {
	if _, err := g.node(ctx); err != nil {
		return err
	}
	if g.Address == "" {
		var err error
		if g.Address, err = g.ask(ctx); err != nil {
			return fmt.Errorf("address of guest %d: %w; give it by --guest-address", g.ID, err)
		}
	}
	name, args := "ping", []string{"-i", "0.2", g.Address}
	if program.IsInstalled("fping") {
		name, args = "fping", []string{"-l", "-p", strconv.Itoa(int(pingEvery.Milliseconds())), g.Address}
	}
	path, err := program.Find(name)
	if err != nil {
		return fmt.Errorf("%w: apt install fping", err)
	}
	ctx, g.stop = context.WithCancel(ctx)
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	out, err := cmd.StdoutPipe()
	if err != nil {
		return fmt.Errorf("ping: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("ping: %w", err)
	}
	g.report = GuestReport{ID: g.ID, Address: g.Address, Moves: []GuestMove{}}
	g.ended = make(chan struct{})
	go func() {
		defer close(g.ended)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			if strings.Contains(lines.Text(), " bytes") && !strings.HasPrefix(lines.Text(), "PING") {
				g.answered(time.Now())
			}
		}
		if err := cmd.Wait(); ctx.Err() == nil {
			g.mu.Lock()
			g.err = fmt.Errorf("%s has ended: %v", cmd.Path, err)
			g.mu.Unlock()
		}
	}()
	return nil
}

// Stop ends the pings, and returns the measurements.
func (g *Guest) Stop() (*GuestReport, error) {
	g.stop()
	<-g.ended
	g.take(time.Now())
	g.mu.Lock()
	defer g.mu.Unlock()
	err := g.err
	if err == nil && g.report.Pings.Answers == 0 {
		err = fmt.Errorf("guest %d at %s has answered no ping", g.ID, g.Address)
	}
	return &g.report, err
}

func (g *Guest) answered(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.last.IsZero() && now.Sub(g.last) >= 2*pingEvery {
		g.window.gap(now.Sub(g.last))
	}
	g.window.Answers++
	g.last = now
}

// take ends a window and adds it to the report.
func (g *Guest) take(now time.Time) Window {
	g.mu.Lock()
	defer g.mu.Unlock()
	w := g.window
	g.window = Window{}
	if !g.last.IsZero() && now.Sub(g.last) >= 2*pingEvery {
		w.Longest = max(w.Longest, now.Sub(g.last))
	}
	g.report.Pings = add(g.report.Pings, w)
	return w
}

// Follow moves the guest to a node and waits until it runs there and answers.
func (g *Guest) Follow(ctx context.Context, to string) error {
	ctx, cancel := context.WithTimeout(ctx, guestTimeout)
	defer cancel()
	from, err := g.node(ctx)
	if err != nil || from == to {
		return err
	}
	g.take(time.Now())
	began := time.Now()
	if g.HA {
		_, err = run(ctx, from, "ha-manager", "crm-command", "relocate", fmt.Sprintf("vm:%d", g.ID), to)
	} else {
		_, err = run(ctx, from, "qm", "migrate", strconv.Itoa(g.ID), to, "--online")
	}
	if err != nil {
		return err
	}
	arrived := func() error {
		node, err := g.node(ctx)
		if err == nil && node != to {
			err = fmt.Errorf("guest %d is on %s, not on %s", g.ID, node, to)
		}
		return err
	}
	if err := poll(ctx, guestPoll, arrived); err != nil {
		return err
	}
	there := time.Now()
	err = poll(ctx, pingEvery, func() error {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.err == nil && !g.last.After(there) {
			return fmt.Errorf("guest %d does not answer on %s", g.ID, to)
		}
		return g.err
	})
	w := g.take(time.Now())
	g.mu.Lock()
	defer g.mu.Unlock()
	g.report.Moves = append(g.report.Moves, GuestMove{From: from, To: to, Took: time.Since(began), Longest: w.Longest})
	return err
}

// node returns the node on which the guest runs.
func (g *Guest) node(ctx context.Context) (string, error) {
	out, err := run(ctx, "", "pvesh", "get", "/cluster/resources", "--type", "vm", "--output-format", "json")
	if err != nil {
		return "", err
	}
	var all []struct {
		VMID   int    `json:"vmid"`
		Node   string `json:"node"`
		Status string `json:"status"`
	}
	if err := json.Unmarshal(out, &all); err != nil {
		return "", fmt.Errorf("pvesh: its answer cannot be read: %w", err)
	}
	for _, vm := range all {
		if vm.VMID == g.ID && vm.Status == "running" {
			return vm.Node, nil
		}
		if vm.VMID == g.ID {
			return "", fmt.Errorf("guest %d is %s on %s: start it first", g.ID, vm.Status, vm.Node)
		}
	}
	return "", fmt.Errorf("there is no guest %d", g.ID)
}

// ask returns the first address that the guest agent reports, except for loopback addresses.
func (g *Guest) ask(ctx context.Context) (string, error) {
	node, err := g.node(ctx)
	if err != nil {
		return "", err
	}
	out, err := run(ctx, node, "qm", "guest", "cmd", strconv.Itoa(g.ID), "network-get-interfaces")
	if err != nil {
		return "", err
	}
	var all []struct {
		Addresses []struct {
			Address string `json:"ip-address"`
		} `json:"ip-addresses"`
	}
	if err := json.Unmarshal(out, &all); err != nil {
		return "", fmt.Errorf("qm guest cmd: its answer cannot be read: %w", err)
	}
	for _, i := range all {
		for _, a := range i.Addresses {
			if ip, err := netip.ParseAddr(a.Address); err == nil && !ip.IsLoopback() && !ip.IsLinkLocalUnicast() {
				return ip.String(), nil
			}
		}
	}
	return "", errors.New("the guest agent names none")
}

// run runs a program of Proxmox on a node, or on this one if node is "". Like Proxmox's own tools, it reaches
// other nodes with ssh.
func run(ctx context.Context, node, name string, args ...string) ([]byte, error) {
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	words := append([]string{name}, args...)
	if here, _, _ := strings.Cut(host, "."); node != "" && node != here {
		words = slices.Concat([]string{"ssh", "-o", "BatchMode=yes", "root@" + node}, words)
	}
	return program.Output(ctx, words[0], words[1:]...)
}

func (g *GuestReport) table() table {
	t := table{title: fmt.Sprintf("Guest %d at %s: from the order until it answered on the other node", g.ID, g.Address)}
	t.row("from -> to", "took", "longest without answer to ping")
	for _, m := range g.Moves {
		t.row(m.From+" -> "+m.To, millis(m.Took), millis(m.Longest))
	}
	t.row("whole drill", "", millis(g.Pings.Longest))
	return t
}
