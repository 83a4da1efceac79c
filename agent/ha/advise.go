package ha

import (
	"fmt"

	"trinas/agent/pve"
	"trinas/replica"
)

// Advice is one setting of Proxmox HA that matters to guests on trinas.
type Advice struct {
	Setting string `json:"setting"`
	Good    bool   `json:"good"`
	Text    string `json:"text"`         // how it is
	Do      string `json:"do,omitempty"` // the command that repairs it
}

// The recommended settings. A guest that cannot start because its node lacks the storage should go
// to another node at once (max_restart), and to a third one if that fails too (max_relocate).
const (
	goodPolicy   = "migrate"
	goodRestart  = 0
	goodRelocate = 2
)

// Advise checks the settings.
func Advise(c Cluster, st replica.Status) []Advice {
	out := []Advice{c.advisePolicy()}
	if mode := c.Manager.Disarmed(); mode != "" {
		out = append(out, Advice{Setting: "disarmed", Text: "HA is disarmed (" + mode + ") and starts, moves and fences nothing", Do: armCommand})
	}
	guests := c.managed()
	for i := range guests {
		out = append(out, adviseRetries(&guests[i].Resource))
	}
	for _, doubt := range c.NotUnderstood {
		out = append(out, Advice{Setting: "rules", Text: doubt + ", so trinas cannot tell where HA puts guests, and kills none",
			Do: "upgrade trinas, or disable that rule"})
	}
	for _, reason := range c.rules().ignored {
		out = append(out, Advice{Setting: "rules", Text: reason, Do: "correct them: see ha-manager rules config"})
	}
	return append(out, c.planRules(st).advice()...)
}

func (c *Cluster) advisePolicy() Advice {
	a := Advice{Setting: "shutdown_policy", Text: "shutdown_policy=" + c.ShutdownPolicy, Good: c.ShutdownPolicy == goodPolicy}
	if !a.Good {
		a.Text += ": guests do not move away when a node is shut down or rebooted"
		a.Do = "pvesh set /cluster/options --ha shutdown_policy=" + goodPolicy
	}
	return a
}

func adviseRetries(r *pve.Resource) Advice {
	a := Advice{
		Setting: "retries of " + r.SID,
		Text:    fmt.Sprintf("max_restart=%d, max_relocate=%d", r.MaxRestart, r.MaxRelocate),
		Good:    r.MaxRestart == goodRestart && r.MaxRelocate >= goodRelocate,
	}
	if !a.Good {
		a.Text += fmt.Sprintf(": %d and %d restart it fastest when a node's storage is unavailable", goodRestart, goodRelocate)
		a.Do = fmt.Sprintf("ha-manager set %s --max_restart %d --max_relocate %d", r.SID, goodRestart, max(goodRelocate, r.MaxRelocate))
	}
	return a
}
