package status

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
)

// MuteKey returns the key of the setting that mutes a problem.
func MuteKey(p Problem) string { return muteKey(p.Check, p.Subject()) }

// TextMuteKey returns the key that releases up to 0.4.0 use. Problems of several objects can share it.
func TextMuteKey(p Problem) string { return muteKey(p.Check, p.textSubject()) }

func muteKey(check, subject string) string {
	return fmt.Sprintf("%s%s/%08x", cluster.MutePrefix, check, crc32.ChecksumIEEE([]byte(subject)))
}

// FindMute returns the key of the mute for a problem, or "".
func FindMute(mutes map[string]Mute, p Problem) string {
	for _, key := range []string{MuteKey(p), TextMuteKey(p)} {
		if _, found := mutes[key]; found {
			return key
		}
	}
	return ""
}

// Mute describes a problem as it was when an admin silenced it. It is stored as JSON, in a setting
// whose key begins with cluster.MutePrefix.
type Mute struct {
	Severity Verdict   `json:"severity"`
	Until    time.Time `json:"until,omitzero"`
	Count    int       `json:"count,omitempty"`  // of the affected guests
	Guests   []string  `json:"guests,omitempty"` // left out if they do not fit into a setting
}

// MutedProblem is a problem that an admin has silenced.
type MutedProblem struct {
	Problem
	Until time.Time `json:"until,omitzero"` // zero: until it ends or gets worse
}

// Covers reports whether a problem with the mute's key is silenced now. One that has become more
// severe, or that affects a further guest or its whole object, is not.
func (m Mute) Covers(p Problem, now time.Time) bool {
	guests := strings.Fields(p.Guests)
	further := m.Count > 0 && len(guests) == 0 ||
		len(m.Guests) > 0 && slices.ContainsFunc(guests, func(g string) bool { return !slices.Contains(m.Guests, g) })
	return (m.Until.IsZero() || now.Before(m.Until)) && p.Severity.Code() <= m.Severity.Code() && len(guests) <= m.Count && !further
}

// Mutes returns all mutes by their keys.
func Mutes(s *cluster.State) map[string]Mute {
	mutes := map[string]Mute{}
	for _, v := range s.Volumes {
		for key, value := range v.Settings {
			if !strings.HasPrefix(key, cluster.MutePrefix) {
				continue
			}
			if m := (Mute{}); json.Unmarshal([]byte(value), &m) == nil {
				mutes[key] = m
			}
		}
	}
	return mutes
}

// withMutes returns the health for problems that are sorted, the worst first.
func withMutes(problems []Problem, mutes map[string]Mute, now time.Time) ClusterHealth {
	h := ClusterHealth{Verdict: OK, Problems: []Problem{}}
	for _, p := range problems {
		if m, found := mutes[FindMute(mutes, p)]; found && m.Covers(p, now) {
			h.Muted = append(h.Muted, MutedProblem{p, m.Until})
		} else {
			h.Problems = append(h.Problems, p)
		}
	}
	if len(h.Problems) > 0 {
		h.Verdict = h.Problems[0].Severity
	}
	return h
}
