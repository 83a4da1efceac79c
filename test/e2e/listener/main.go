// Command listener is what the host runs of scenario listener: clients of the worst kind, in n1's
// namespace, against n1's agent, while a neighbour of theirs goes on working. They say nothing, begin and
// do not end, read no reply, vanish, come from unprivileged ports, or send bad arguments, HTTP, TLS and
// noise, up to 1,000 at once.
//
// Expected: the protocol's error, or the end of the connection after 60 s at most. The agent grows by less
// than 32 KiB a connection, and stays below 320 MiB more in all. The neighbour, on 127.0.0.1, asks for
// attributes and 4 KiB every 20 ms: all succeed, 99 of 100 within 5 s, since who waits for another client
// waits for a minute. With -quick the time-outs are not waited for.
//
// It must never report a check that it did not make, and must stay within the bounds of the crowd
// (crowd.go): it shares the machine.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"trinas/test/e2e/ask"
)

const nfsPort = "2049" // on 127.0.0.1 and on the node's address

func main() {
	if err := run(); err != nil {
		fmt.Printf("not ok listener: %v\n", err)
		os.Exit(1)
	}
	if checks.Failed {
		os.Exit(1)
	}
}

func run() error {
	nodes, err := ask.Nodes()
	if err == nil {
		err = ask.Enter(nodes[0].Namespace)
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	s := &scenario{ctx: ctx, agent: nodes[0], quick: os.Getenv("QUICK") != ""}
	closeHosts, err := openHosts(ctx)
	if err == nil {
		s.volume, err = s.openVolume(os.Getenv("VOLUME"))
	}
	if err == nil {
		err = s.play()
	}
	return errors.Join(err, closeHosts())
}

var checks ask.Checks
