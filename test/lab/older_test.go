package lab

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Goal: a node is given another address while one of three is not upgraded yet. That one goes on, and so do guests on every node; status says
// whom to upgrade, and then all is as it should be. Method: real agents, of the version that upgrades are tried from.
func TestReaddressed_OlderNode(t *testing.T) {
	t.Parallel()
	old, now := programAt(t, firstRelease), currentProgram(t)
	u := newPlay(t, 4*time.Minute, Options{Binary: old})
	ctx, l := u.ctx, u.lab
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	restart := func(n *Node, address string) {
		t.Helper()
		n.Kill(syscall.SIGTERM)
		u.must(n.Wait(ctx))
		n.binary = now
		u.renumber(n, address)
		u.must(n.Start(ctx))
	}
	restart(n2, n2.Addr)
	u.allUpToDate()
	restart(n3, "10.77.0.203")
	u.must(n2.Await(ctx, "word of the node that is to be upgraded", func(ctx context.Context) (bool, error) {
		st, err := n2.Status(ctx)
		if err != nil || st.Status == nil {
			return false, err
		}
		n := st.Nodes[2]
		return n.Connected && strings.Contains(n.AddressRemedy, "upgrade n1"), fmt.Errorf("%+v", n)
	}))
	time.Sleep(5 * time.Second) // until the node that n1 does not find leads nothing
	u.writeThroughAll()
	restart(n1, n1.Addr)
	u.connected()
	u.allUpToDate()
	u.writeThroughAll()
	u.readThroughAll()
}
