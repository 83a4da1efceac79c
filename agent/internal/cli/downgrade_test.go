package cli

import (
	"slices"
	"strings"
	"testing"

	"trinas/replica"
)

// Goal: a warning appears for exactly the releases that it is true of.
func TestReleaseWarnings(t *testing.T) {
	for words, releases := range map[string][]string{
		"manual points": {"0.5.0", "0.4.0", "0.3.0"},
		"yearly":        {"0.3.0"},
		"migrated away": {"0.2.0", "0.1.0"},
		"revoked keys":  {"0.1.0"},
	} {
		for _, release := range replica.OlderReleases() {
			if all := strings.Join(releaseWarnings(release), "\n"); strings.Contains(all, words) != slices.Contains(releases, release) {
				t.Errorf("%q applies to %v, and the warnings for %s are:\n%s", words, releases, release, all)
			}
		}
	}
}
