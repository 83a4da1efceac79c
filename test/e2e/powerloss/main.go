// Command powerloss is scenario powerloss: as outages, but on test/lab/powerdisk. When the power of one,
// two or all nodes is cut, what was not synced is lost or kept by chance. It shows that the real system calls
// sync in the right order.
//
// Agents that are broken on purpose fail within 7 rounds (SEED=7): no fdatasync, a log without O_DSYNC, a new
// segment or checkpoint renamed without a sync of the directory, a frame believed whose checksums are wrong.
package main

import (
	"os"

	"trinas/test/e2e/rounds"
)

func main() { os.Exit(rounds.Main(rounds.PowerCuts(), 200, true)) }
