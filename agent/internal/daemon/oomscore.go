package daemon

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// oomScore makes the kernel kill other processes first (proc_pid_oom_score_adj(5)). -1000 would exempt the
// agent altogether, which is wrong if the agent itself leaks memory.
const oomScore = -900

// oomScoreFile holds this process's value.
const oomScoreFile = "/proc/self/oom_score_adj"

// protectFromOOM lowers the agent's OOM score, because every guest of this node depends on it. It keeps a
// value that the parent process has set, as systemd does.
func protectFromOOM() error {
	b, err := os.ReadFile(oomScoreFile)
	if err != nil {
		return fmt.Errorf("protect from the out-of-memory killer: %w", err)
	}
	if strings.TrimSpace(string(b)) != "0" {
		return nil
	}
	if err := os.WriteFile(oomScoreFile, []byte(strconv.Itoa(oomScore)), 0); err != nil {
		return fmt.Errorf("protect from the out-of-memory killer: %w", err)
	}
	return nil
}
