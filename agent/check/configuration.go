package check

import (
	"context"
	"slices"
	"strings"

	"trinas/agent/config"
)

// checkConfiguration reports the values that are valid, but probably mistakes.
func checkConfiguration(_ context.Context, s Subject, _ Host) (found []Finding) {
	for _, w := range s.Config.Warnings() {
		found = append(found, configurationCheck.warning(w.Text, w.Next+thenRestart))
	}
	return found
}

// withoutImplausible drops the findings that call a key ok although checkConfiguration reports it.
func withoutImplausible(found []Finding, c config.Config) []Finding {
	for _, w := range c.Warnings() {
		found = slices.DeleteFunc(found, func(f Finding) bool { return f.Level == OK && strings.HasPrefix(f.Text, w.Key+" ") })
	}
	return found
}
