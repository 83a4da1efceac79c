// Package mutes stores the admin's decisions to silence health problems, and removes them when their
// problems have ended or got worse. Package status applies them.
//
// It must never silence a problem that does not exist yet. Floor 3.
package mutes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/status"
)

const (
	// endedAfter is how long a problem must be absent. A restart or a new primary hides it for a moment.
	endedAfter = 5 * time.Minute
	pruneEvery = 10 * time.Second
)

// Book changes the mutes of a cluster.
type Book struct {
	*env.Env
	Cluster       *catalog.Catalog
	Health        func(context.Context) status.ClusterHealth
	ChangeSetting func(ctx context.Context, volume, key, value string) error
}

// present returns the problems, whether they are muted or not.
func (b Book) present(ctx context.Context) []status.Problem {
	h := b.Health(ctx)
	all := slices.Clone(h.Problems)
	for _, m := range h.Muted {
		all = append(all, m.Problem)
	}
	return all
}

// Mute silences the present problems of one kind, and returns them. length 0 sets no time limit.
func (b Book) Mute(ctx context.Context, check string, length time.Duration) (muted []status.MutedProblem, err error) {
	var until time.Time
	if length > 0 {
		until = b.WallClock().Add(length).Truncate(time.Second)
	}
	var checks []string
	mutes := map[string]status.Mute{}
	for _, p := range b.present(ctx) {
		if checks = append(checks, p.Check); p.Check != check {
			continue
		}
		m := mutes[status.MuteKey(p)]
		if m.Guests = append(m.Guests, strings.Fields(p.Guests)...); p.Severity.Code() > m.Severity.Code() {
			m.Severity = p.Severity
		}
		m.Until, m.Count = until, len(m.Guests)
		mutes[status.MuteKey(p)], muted = m, append(muted, status.MutedProblem{Problem: p, Until: until})
	}
	volumes := b.Cluster.State().Volumes
	switch slices.Sort(checks); {
	case len(checks) == 0:
		return nil, errors.New("there is no problem to mute: see trinas health")
	case len(muted) == 0:
		return nil, fmt.Errorf("no problem is named %.64q: give one of %s", check, strings.Join(slices.Compact(checks), ", "))
	case len(volumes) == 0:
		return nil, errors.New("mutes are stored with a volume, and the cluster has none: run trinas volume create first")
	}
	for _, key := range slices.Sorted(maps.Keys(mutes)) {
		at := max(0, slices.IndexFunc(volumes, func(v cluster.Volume) bool { return v.Settings[key] != "" }))
		if err := b.ChangeSetting(ctx, volumes[at].Name, key, encode(key, mutes[key])); err != nil {
			return nil, fmt.Errorf("mute %s: %w", check, err)
		}
	}
	b.Log.Info("a problem was muted", "event", "mute-changed", "problem", check, "change", "was muted")
	return muted, nil
}

func encode(key string, m status.Mute) string {
	raw, _ := json.Marshal(m) // no field can fail to be encoded
	if len(key)+len(raw) > cluster.MaxSettingBytes && m.Guests != nil {
		m.Guests = nil
		return encode(key, m)
	}
	return string(raw)
}

// Unmute ends the mutes of one kind of problem.
func (b Book) Unmute(ctx context.Context, check string) error {
	removed, err := b.remove(ctx, func(key string) bool { return strings.HasPrefix(key, status.MutePrefix+check+"/") })
	if err == nil && removed == 0 {
		err = fmt.Errorf("no muted problem is named %.64q: see trinas health", check)
	}
	return err
}

func (b Book) remove(ctx context.Context, matches func(key string) bool) (removed int, err error) {
	for _, v := range b.Cluster.State().Volumes {
		for _, key := range slices.Sorted(maps.Keys(v.Settings)) {
			if !strings.HasPrefix(key, status.MutePrefix) || !matches(key) {
				continue
			}
			check, _, _ := strings.Cut(strings.TrimPrefix(key, status.MutePrefix), "/")
			if err := b.ChangeSetting(ctx, v.Name, key, ""); err != nil {
				return removed, fmt.Errorf("unmute %s: %w", check, err)
			}
			removed++
			b.Log.Info("a mute has ended", "event", "mute-changed", "problem", check, "change", "is no longer muted")
		}
	}
	return removed, nil
}

// StartPruning removes mutes that have ended, while leads reports true, until the node closes.
func (b Book) StartPruning(leads func() bool) {
	lastSeen := map[string]time.Duration{}
	b.Every(pruneEvery, func(ctx context.Context) {
		state := b.Cluster.State()
		mutes := status.Mutes(&state)
		if !leads() || len(mutes) == 0 {
			clear(lastSeen)
			return
		}
		worse := map[string]bool{}
		for _, p := range b.present(ctx) {
			key := status.MuteKey(p)
			if m, found := mutes[key]; found {
				lastSeen[key], worse[key] = b.Clock(), worse[key] || !m.Covers(p, b.WallClock())
			}
		}
		maps.DeleteFunc(lastSeen, func(key string, _ time.Duration) bool { return mutes[key].Severity == "" })
		ctx, cancel := context.WithTimeout(ctx, pruneEvery)
		defer cancel()
		_, err := b.remove(ctx, func(key string) bool {
			if _, known := lastSeen[key]; !known {
				lastSeen[key] = b.Clock()
			}
			return worse[key] || b.Clock()-lastSeen[key] > endedAfter
		})
		if err != nil {
			b.Log.Debug("cannot remove a mute that has ended", "err", err)
		}
	})
}
