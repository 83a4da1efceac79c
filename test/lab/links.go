package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// secondAddress is that of host number i, from 0, on the second network.
func secondAddress(i int) string { return fmt.Sprintf("10.78.0.%d", i+1) }

// connectSecond puts all hosts on the bridge br1 too.
func (w *network) connectSecond(ctx context.Context) error {
	commands := []string{"ip -n " + w.hub.NS + " link add br1 up type bridge"}
	for i, host := range w.hosts {
		port := fmt.Sprintf("second%d", i+1)
		commands = append(commands,
			"ip -n "+host.NS+" link add eth1 type veth peer name "+port+" netns "+w.hub.NS,
			"ip -n "+w.hub.NS+" link set dev "+port+" master br1 up",
			"ip -n "+host.NS+" addr add "+secondAddress(i)+"/24 dev eth1",
			"ip -n "+host.NS+" link set eth1 up")
	}
	return runAll(ctx, commands...)
}

// writeCorosync makes a directory that has nothing of Proxmox but corosync.conf.
func writeCorosync(dir string, opt Options) error {
	nodes := opt.Nodes
	if opt.Witness {
		nodes--
	}
	var b strings.Builder
	b.WriteString("quorum {\n device {\n  net {\n   tie_breaker: highest\n  }\n }\n}\nnodelist {\n")
	for i := range nodes {
		fmt.Fprintf(&b, " node {\n  name: n%d\n  nodeid: %[1]d\n  ring0_addr: %s\n }\n", i+1, secondAddress(i))
	}
	b.WriteString("}\n")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "corosync.conf"), []byte(b.String()), 0o644)
}

// CutSecond pulls a node's cable of the second network.
func (l *Lab) CutSecond(ctx context.Context, n *Node) error {
	return runAll(ctx, fmt.Sprintf("ip -n %s link set second%d down", l.net.hub.NS, slices.Index(l.net.hosts, n.Host)+1))
}

// UseJumboFrames gives the first network an MTU of 9000. Offload is turned off, so that the bridge sees frames of that size.
func (l *Lab) UseJumboFrames(ctx context.Context) error {
	for _, n := range l.Nodes {
		if err := runAll(ctx, "ip -n "+n.NS+" link set eth0 mtu 9000 gso_max_segs 1"); err != nil {
			return err
		}
		if err := l.SetPortMTU(ctx, n, 9000); err != nil {
			return err
		}
	}
	return nil
}

// SetPortMTU changes the MTU of a node's port on the first network's bridge. Larger frames are lost, and nobody is told.
func (l *Lab) SetPortMTU(ctx context.Context, n *Node, mtu int) error {
	return l.net.plug(ctx, n.Host, fmt.Sprint("mtu ", mtu))
}

// SetRateWithQueue bounds what each node's cable of the first or the second network carries, each way.
// rate is tc's. Up to 100 ms of traffic wait in a queue, as in a network card's.
func (l *Lab) SetRateWithQueue(ctx context.Context, second bool, rate string) error {
	card, port := "eth0", "port"
	if second {
		card, port = "eth1", "second"
	}
	const shape = "ip netns exec %s tc qdisc replace dev %s root tbf rate %s burst 64kb latency 100ms"
	var commands []string
	for i, n := range l.Nodes {
		commands = append(commands, fmt.Sprintf(shape, n.Host.NS, card, rate), fmt.Sprintf(shape, l.net.hub.NS, fmt.Sprint(port, i+1), rate))
	}
	return runAll(ctx, commands...)
}

// SecondAddress returns a node's address on the second network.
func (l *Lab) SecondAddress(n *Node) string { return secondAddress(slices.Index(l.net.hosts, n.Host)) }
