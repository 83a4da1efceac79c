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
	// HasOlderNode reports whether a connected node finds mutes only by status.TextMuteKey.
	HasOlderNode func(context.Context) bool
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
	mutes, keyOf := map[string]status.Mute{}, status.MuteKey
	if b.HasOlderNode(ctx) {
		keyOf = status.TextMuteKey
	}
	for _, p := range b.present(ctx) {
		if checks = append(checks, p.Check); p.Check != check {
			continue
		}
		m := mutes[keyOf(p)]
		if m.Guests = append(m.Guests, strings.Fields(p.Guests)...); p.Severity.Code() > m.Severity.Code() {
			m.Severity = p.Severity
		}
		m.Until, m.Count = until, len(m.Guests)
		mutes[keyOf(p)], muted = m, append(muted, status.MutedProblem{Problem: p, Until: until})
	}
	switch slices.Sort(checks); {
	case len(checks) == 0:
		return nil, errors.New("there is no problem to mute: see trinas health")
	case len(muted) == 0:
		return nil, fmt.Errorf("no problem is named %.64q: give one of %s", check, strings.Join(slices.Compact(checks), ", "))
	case len(b.Cluster.State().Volumes) == 0:
		return nil, errors.New("mutes are stored with a volume, and the cluster has none: run trinas volume create first")
	}
	for _, key := range slices.Sorted(maps.Keys(mutes)) {
		if err := b.store(ctx, key, encode(key, mutes[key])); err != nil {
			return nil, fmt.Errorf("mute %s: %w", check, err)
		}
	}
	b.Log.Info("a problem was muted", "event", "mute-changed", "problem", check, "change", "was muted")
	return muted, nil
}

// store changes a setting in the volume that has it, or else in the first one. "" removes it.
func (b Book) store(ctx context.Context, key, value string) error {
	volumes := b.Cluster.State().Volumes
	if len(volumes) == 0 {
		return catalog.ErrNoVolume
	}
	at := max(0, slices.IndexFunc(volumes, func(v cluster.Volume) bool { return v.Settings[key] != "" }))
	return b.ChangeSetting(ctx, volumes[at].Name, key, value)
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
	removed, err := b.remove(ctx, func(key string) bool { return strings.HasPrefix(key, cluster.MutePrefix+check+"/") })
	if err == nil && removed == 0 {
		err = fmt.Errorf("no muted problem is named %.64q: see trinas health", check)
	}
	return err
}

func (b Book) remove(ctx context.Context, matches func(key string) bool) (removed int, err error) {
	for _, v := range b.Cluster.State().Volumes {
		for _, key := range slices.Sorted(maps.Keys(v.Settings)) {
			if !strings.HasPrefix(key, cluster.MutePrefix) || !matches(key) {
				continue
			}
			check, _, _ := strings.Cut(strings.TrimPrefix(key, cluster.MutePrefix), "/")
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
		worse, byText := map[string]bool{}, map[string][]status.Problem{}
		for _, p := range b.present(ctx) {
			key := status.FindMute(mutes, p)
			if key == "" {
				continue
			}
			lastSeen[key], worse[key] = b.Clock(), worse[key] || !mutes[key].Covers(p, b.WallClock())
			if key != status.MuteKey(p) {
				byText[key] = append(byText[key], p)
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
		if err == nil && len(byText) > 0 && !b.HasOlderNode(ctx) {
			err = b.bindToObjects(ctx, byText)
		}
		if err != nil {
			b.Log.Debug("cannot update the mutes", "err", err)
		}
	})
}

// bindToObjects replaces the mutes of older releases with one for each problem that they silence now.
// They then hide no problem that another object gets later.
func (b Book) bindToObjects(ctx context.Context, byText map[string][]status.Problem) error {
	for _, old := range slices.Sorted(maps.Keys(byText)) {
		state := b.Cluster.State()
		m, found := status.Mutes(&state)[old]
		if !found {
			continue
		}
		for _, p := range byText[old] {
			if err := b.store(ctx, status.MuteKey(p), encode(status.MuteKey(p), m)); err != nil {
				return err
			}
		}
		if err := b.store(ctx, old, ""); err != nil {
			return err
		}
	}
	return nil
}
