package lab

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"trinas/test/need"
)

// ip runs ip(8) in a node's namespace.
func (u *play) ip(n *Node, format string, args ...any) {
	u.t.Helper()
	u.must(runAll(u.ctx, "ip -n "+n.NS+" "+fmt.Sprintf(format, args...)))
}

// cableMesh replaces the bridge with a cable between each pair of nodes. A port is named after the node
// at its other end. n1 has its address on both ports, and the others have theirs on lo. No address is
// configured in the agents.
func (u *play) cableMesh() {
	nodes := u.lab.Nodes
	for i, n := range nodes {
		u.ip(n, "link del eth0")
		for _, other := range nodes[i+1:] {
			u.ip(n, "link add to-%s type veth peer name to-%s netns %s", other.Name, n.Name, other.NS)
		}
		if i > 0 {
			u.ip(n, "addr add %s/32 dev lo", n.Addr)
		}
		for _, other := range nodes {
			if other == n {
				continue
			}
			if i == 0 {
				u.ip(n, "addr add %s/24 dev to-%s", n.Addr, other.Name)
			}
			u.ip(n, "link set to-%s up", other.Name)
			u.ip(n, "route add %s/32 dev to-%s", other.Addr, other.Name)
		}
		text, err := os.ReadFile(n.configFile())
		u.must(err)
		u.must(os.WriteFile(n.configFile(), regexp.MustCompile(`\[peer\]\n.*\n.*\n`).ReplaceAll(text, nil), 0o644))
	}
}

// saturate limits the cable between two nodes, and keeps its queue of 100 ms filled until stop is called.
func (u *play) saturate(from, to *Node) (stop func()) {
	u.must(runAll(u.ctx, "ip netns exec "+from.NS+" tc qdisc add dev to-"+to.Name+" root tbf rate 50mbit burst 64kb latency 100ms"))
	var listener net.Listener
	var err error
	u.must(inNamespace(to.NS, func() { listener, err = net.Listen("tcp", to.Addr+":0") }))
	u.must(err)
	defer listener.Close()
	var flood sync.WaitGroup
	var conns []net.Conn
	stop = func() {
		for _, c := range conns {
			c.Close()
		}
		flood.Wait()
	}
	u.t.Cleanup(stop)
	for range 8 { // TCP lets one connection queue only a few packets at its own port
		var source net.Conn
		u.must(inNamespace(from.NS, func() { source, err = net.Dial("tcp", listener.Addr().String()) }))
		u.must(err)
		sink, err := listener.Accept()
		u.must(err)
		conns = append(conns, source, sink)
		flood.Go(func() { _, _ = io.Copy(source, rand.Reader) }) // both end with stop
		flood.Go(func() { _, _ = io.Copy(io.Discard, sink) })
	}
	return stop
}

// awaitGoodLinks waits until all of a node's links have been good for that long in one piece.
func (u *play) awaitGoodLinks(n *Node, span time.Duration) {
	u.t.Helper()
	since := time.Now()
	u.must(n.Await(u.ctx, "good links", func(ctx context.Context) (bool, error) {
		time.Sleep(10 * PollInterval)
		st, err := n.Status(ctx)
		if err != nil {
			return false, err
		}
		for _, other := range st.Nodes {
			if links := other.LinkList(); other.Name != n.Name && (len(links) == 0 || links[0].State != "good") {
				since = time.Now()
				return false, fmt.Errorf("the links to %s are %+v", other.Name, links)
			}
		}
		return time.Since(since) >= span, nil
	}))
}

// Goal: three nodes without a switch find their addresses, take a saturated cable for no fault, and
// serve all guests with a cut cable, with and without a route through the third node.
func TestMesh(t *testing.T) {
	t.Parallel()
	if err := Need("tc"); err != nil {
		need.Missing(t, err)
	}
	u := newPlay(t, 3*time.Minute, Options{})
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	u.cableMesh()
	stopFlood := u.saturate(n1, n2)
	u.startAll(n1, n2, n3)
	u.says(n1, 0, "address 10.77.0.1:7370", "init", "--network", n1.Addr+"/32")
	u.must(n2.Join(u.ctx, n1))
	u.must(n3.Join(u.ctx, n2))
	u.connected()
	u.must(u.lab.CreateVolume(u.ctx, "v"))
	u.must(u.lab.SetPrimary(u.ctx, "v", n1))
	first, stopFirst := u.guestOn(n1, "v")
	second, stopSecond := u.guestOn(n2, "v")
	u.awaitGoodLinks(n1, 6*time.Second) // a slow link is found within 5 s
	u.awaitGoodLinks(n2, 0)
	stopFlood()

	t.Log("the cable between n1 and n2 is cut")
	u.ip(n1, "link set to-n2 down")
	_, err := n3.AwaitPrimary(u.ctx, "v", "n3")
	u.must(err)
	u.awaitWrites(first, 20)
	u.awaitWrites(second, 20)
	u.comesToSay(n3, "n1 and n2 are running and do not reach each other")
	u.says(n3, 2, "would be blocked", "node", "ok-to-stop")

	t.Log("n3 forwards, as with FRR")
	_, err = n3.Output(u.ctx, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
	u.must(err)
	for from, to := range map[*Node]*Node{n1: n2, n2: n1} {
		u.ip(from, "route replace %s/32 via %s dev to-n3 onlink", to.Addr, n3.Addr)
	}
	u.connected()
	u.awaitWrites(first, 20)
	u.awaitWrites(second, 20)
	t.Logf("the guests on n1 and n2 have waited for %s and %s", stopFirst(), stopSecond())
	out := string(n2.check(u.ctx))
	for _, words := range []string{"n1 (10.77.0.1:7370) accepts connections, and connects back", "packets of 1500 bytes reach n1"} {
		if !strings.Contains(out, words) {
			t.Errorf("trinas check lacks %q:\n%s", words, out)
		}
	}
}
