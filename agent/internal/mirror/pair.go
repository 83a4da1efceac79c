package mirror

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/cluster"
)

// These are in a pair's directory, replica.MirrorDir/PAIR. DESIGN.md describes them.
const (
	offerKeysDir  = "offer-keys"
	reportFile    = "report"
	awayDir       = "away"
	mirrorKeysDir = "mirror-keys"
	guestsFile    = "guests"
	copiesDir     = "copies"
	incomingDir   = "incoming"
	verifiedDir   = "verified"
	takenDir      = "taken"
	formerDir     = "former"
	seedFile      = "seed"
	untoldDir     = "untold"
)

// pair is what this cluster shares with one other cluster. It has an offer, a mirror, or both if
// guests have a way back.
type pair struct {
	store.Volume
	id string
}

type offerSettings struct {
	Guests []string `json:"guests,omitempty"`
	Back   bool     `json:"back,omitempty"`
}

// offerKey says which key the other cluster must have.
type offerKey struct {
	KeyID   string    `json:"key"`
	Expires time.Time `json:"expires,omitzero"`  // set while the key is the token
	Members string    `json:"members,omitempty"` // of this cluster, when the key was set
	Peer    string    `json:"peer,omitempty"`    // the other cluster's name
}

type offer struct {
	pair
	settings offerSettings
	key      offerKey
}

func (k offerKey) isToken() bool { return !k.Expires.IsZero() }
func (k offerKey) expired() bool { return k.isToken() && time.Now().After(k.Expires) }

type mirrorSettings struct {
	Name               string            `json:"name"`
	Addresses          []string          `json:"addresses"`
	EverySec           int64             `json:"every_sec"`
	RateBytesPerSecond uint64            `json:"rate,omitempty"`
	Keep               string            `json:"keep"`
	Paused             bool              `json:"paused,omitempty"`
	Seed               bool              `json:"seed,omitempty"`
	Bridges            map[string]string `json:"bridges,omitempty"`
}

func (m mirrorSettings) every() time.Duration { return time.Duration(m.EverySec) * time.Second }

type mirror struct {
	pair
	settings mirrorSettings
}

// pairsWith returns the pairs that have a setting, as this node knows them. The key of a pair's setting
// is a prefix and the pair's ID, and its value is JSON.
func (s *Service) pairsWith(prefix string) (pairs []pair) {
	for _, v := range s.store.Volumes() {
		for key := range s.Node.Settings(v.ID) {
			if id, found := strings.CutPrefix(key, prefix); found {
				pairs = append(pairs, pair{v, id})
			}
		}
	}
	slices.SortFunc(pairs, func(a, b pair) int { return cmp.Compare(a.id, b.id) })
	return pairs
}

func (s *Service) offers() (offers []offer) {
	for _, p := range s.pairsWith(cluster.OfferPrefix) {
		if o := (offer{pair: p}); p.setting(cluster.OfferPrefix, &o.settings) && p.setting(cluster.OfferKeyPrefix, &o.key) {
			offers = append(offers, o)
		}
	}
	return offers
}

func (s *Service) mirrors() (mirrors []mirror) {
	for _, p := range s.pairsWith(cluster.MirrorPrefix) {
		if m := (mirror{pair: p}); p.setting(cluster.MirrorPrefix, &m.settings) {
			mirrors = append(mirrors, m)
		}
	}
	return mirrors
}

func (p pair) has(prefix string) bool { return p.Node.Settings(p.ID)[prefix+p.id] != "" }

func (p pair) setting(prefix string, into any) bool {
	return json.Unmarshal([]byte(p.Node.Settings(p.ID)[prefix+p.id]), into) == nil
}

// set changes a setting, or removes it if value is nil.
func (p pair) set(ctx context.Context, prefix string, value any) (err error) {
	var raw []byte
	if value != nil {
		if raw, err = json.Marshal(value); err != nil {
			return err
		}
	}
	if len(prefix)+len(p.id)+len(raw) > cluster.MaxSettingBytes {
		return fmt.Errorf("the settings exceed %d bytes: name fewer guests or addresses", cluster.MaxSettingBytes)
	}
	return p.Node.ChangeSetting(ctx, p.Name, prefix+p.id, string(raw))
}

func (p pair) path(names ...string) string {
	return path.Join(replica.MirrorDir, p.id, path.Join(names...))
}

func (p pair) removeAll(ctx context.Context, files ...string) error {
	for _, file := range files {
		if err := p.Remove(ctx, p.path(file)); err != nil {
			return err
		}
	}
	return nil
}

// A mark is a file that is named after a guest, in awayDir, takenDir or untoldDir.

func (p pair) mark(ctx context.Context, dir, guest string) error {
	return p.Write(ctx, p.path(dir, guest), time.Now())
}

func (p pair) isMarked(ctx context.Context, dir, guest string) (bool, error) {
	attr, err := p.Find(ctx, p.path(dir, guest))
	return attr.File != 0, err
}

func (p pair) marked(ctx context.Context, dir string) (map[string]bool, error) {
	files, err := p.List(ctx, p.path(dir))
	guests := map[string]bool{}
	for _, f := range files {
		guests[f.Name] = true
	}
	return guests, err
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b) // it cannot fail
	return b
}

func randomName() string { return hex.EncodeToString(randomBytes(4)) }
