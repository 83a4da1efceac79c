package daemon

import (
	"strings"

	"trinas/agent/internal/problem"
	"trinas/agent/internal/thin"
	"trinas/replica"
)

// queryThinPool asks the kernel, through root's helper if the agent runs in its unit.
func queryThinPool(device string) (thin.Status, error) {
	if helper, ok := dataHelper(); ok {
		return helper.ThinPool(device)
	}
	return thin.Query(device)
}

// thinPoolProblems returns at most one problem of each kind, because the node is their object.
func thinPoolProblems(node string, verdicts []thin.Verdict) (found []replica.Problem) {
	add := func(state thin.State, kind problem.Kind, lead string) {
		var texts, steps []string
		for _, v := range verdicts {
			if v.State == state {
				texts, steps = append(texts, v.Text), append(steps, v.Do)
			}
		}
		if len(texts) > 0 {
			found = append(found, kind.Problem(replica.ProblemObject{Nodes: node}, "on "+node+": "+strings.Join(steps, "; "),
				"node %s %s: %s", node, lead, strings.Join(texts, "; ")))
		}
	}
	add(thin.Full, problem.ThinPoolFull, "risks a failure of its file system")
	add(thin.NearFull, problem.ThinPoolNearFull, "is short of space")
	add(thin.Unknown, problem.ThinPoolUnknown, "may run out of space unnoticed")
	return found
}
