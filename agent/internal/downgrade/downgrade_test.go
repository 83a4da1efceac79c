package downgrade

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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

// agentFunc is an agent whose answer depends on the time.
type agentFunc func() (replica.Downgrade, error)

func (f agentFunc) PrepareDowngrade(context.Context, string) (replica.Downgrade, error) { return f() }

// Goal: a node is ready only once its agent has said so. The admin hears each reason for a wait once.
func TestRequest_Prepare(t *testing.T) {
	for name, c := range map[string]struct {
		readyAfter time.Duration
		err        error
		obstacle   string
	}{
		"ready":    {time.Minute, nil, ""},
		"too slow": {time.Hour, nil, "still waits for a checkpoint"},
		"no agent": {0, errors.New("refused"), "the stored formats are unknown: refused"},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, told := time.Now(), 0
			agent := agentFunc(func() (d replica.Downgrade, _ error) {
				if time.Since(began) < c.readyAfter {
					d.WaitsFor = "a checkpoint"
				}
				return d, c.err
			})
			a := Request{Release: replica.OlderReleases()[0], ConfigFile: t.TempDir() + "/none", ConfigOptional: true, Agent: agent,
				Waiting: func(string) { told++ }}.Prepare(t.Context())
			if a.Ready != (c.obstacle == "") || !strings.Contains(strings.Join(a.Obstacles, "\n"), c.obstacle) || told > 1 ||
				time.Since(began) > agentWait+askEvery {
				t.Errorf("%s: %+v after %s and %d messages", name, a, time.Since(began), told)
			}
		})
	}
}
