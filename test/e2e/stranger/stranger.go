package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"trinas/agent/control"
)

const (
	holdWord  = "hold" // the program's argument on the stranger's host
	idleConns = 160    // to each node
	peerPort  = "7370"
)

// stranger is a host that reaches the nodes' port and has no certificate, at work.
type stranger struct {
	refused atomic.Int64 // requests to join that were answered

	holding *exec.Cmd
	stop    context.CancelFunc
	asking  sync.WaitGroup
}

// begin returns when the connections are there.
func (t *trial) begin(ctx context.Context) (*stranger, error) {
	inv, err := t.nodes[0].Invite(ctx) // names the cluster, as a token does that somebody has used
	if err != nil {
		return nil, err
	}
	parts := strings.Split(inv.Token, ".")
	parts[1] = strings.Repeat("0", len(parts[1]))
	wrong := strings.Join(parts, ".")
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(ctx)
	s := &stranger{stop: stop}
	args := []string{holdWord}
	for _, n := range t.nodes {
		args = append(args, net.JoinHostPort(n.Addr, peerPort))
	}
	s.holding = t.strangers[0].Command(ctx, self, args...)
	out, err := s.holding.StdoutPipe()
	if err == nil {
		err = s.holding.Start()
	}
	if err != nil {
		stop()
		return nil, err
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		s.end()
		return nil, fmt.Errorf("the stranger's connections: %w: %s", err, line)
	}
	for _, from := range t.strangers { // what the first asks finds places only where his own idle connections have left some
		s.asking.Go(func() {
			client := control.NewClient(from.Socket())
			defer client.Close()
			for i := 0; ctx.Err() == nil; i++ {
				if err := client.Join(ctx, "", net.JoinHostPort(t.nodes[i%3].Addr, peerPort), wrong); err != nil && strings.Contains(err.Error(), "token") {
					s.refused.Add(1)
				}
			}
		})
	}
	return s, nil
}

// end may be called twice.
func (s *stranger) end() {
	s.stop()
	_ = s.holding.Wait() // killed
	s.asking.Wait()
}

// hold keeps idle connections to each address, opens new ones for those that are closed, and never returns.
func hold(addresses []string) {
	var first sync.WaitGroup
	for _, address := range addresses {
		for range idleConns {
			first.Add(1)
			go func() {
				once := sync.OnceFunc(first.Done)
				for {
					conn, err := net.DialTimeout("tcp", address, time.Second)
					once()
					if err == nil {
						_, _ = conn.Read(make([]byte, 1)) // until it is closed
						conn.Close()
					}
					time.Sleep(100 * time.Millisecond)
				}
			}()
		}
	}
	first.Wait()
	fmt.Println("ready")
	select {}
}
