// Command outages is scenario outages: clients write, replace and read files through every node, and each
// round something happens, by a seeded random schedule (rounds/kinds.go): agents are killed, also in
// checkpoints, resyncs and starts, stopped, or cut off, one way or both.
//
// Expected: after each round all replicas are UpToDate within a minute, each writer gets on within 30 s, and
// all files hold what was acknowledged, with each node as primary in turn.
//
// A short run plays one round of each kind. SEED=n ROUNDS=n make e2e S=outages plays a schedule again; the
// processes' timing is never the same.
package main

import (
	"os"

	"trinas/test/e2e/rounds"
)

func main() { os.Exit(rounds.Main(rounds.Outages(), 200, false)) }
