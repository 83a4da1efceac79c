package pve

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"trinas/test/seeds"
)

// parsedConfig is a configuration with what Proxmox's own parser has made of it.
type parsedConfig struct {
	Kind, Text       string
	Current, Pending map[string]string
	LXC              [][2]string
}

// parsedByProxmox returns the cases that testdata/README.md describes.
func parsedByProxmox(t *testing.T) (cases []parsedConfig) {
	raw, err := os.ReadFile("testdata/guestconfigs.json")
	if err == nil {
		err = json.Unmarshal(raw, &cases)
	}
	if err != nil || len(cases) == 0 {
		t.Fatal("no cases: ", err)
	}
	return cases
}

// Goal: trinas finds the same entries as Proxmox, also after a save.
func TestGuestConfig_AsProxmox(t *testing.T) {
	isLXC := func(key, _ string) bool { return strings.HasPrefix(key, "lxc.") }
	for _, want := range parsedByProxmox(t) {
		c := GuestConfig{Kind: want.Kind, Text: []byte(want.Text)}
		for _, each := range []GuestConfig{c, c.Edited(func(_, value string) string { return value })} {
			got := parsedConfig{want.Kind, want.Text, map[string]string{}, maps.Collect(c.Pending().Entries()), [][2]string{}}
			maps.DeleteFunc(got.Pending, isLXC)
			for key, value := range each.Entries() {
				if !isLXC(key, value) {
					got.Current[key] = each.Value(key)
				} else if c.Kind == "ct" {
					got.LXC = append(got.LXC, [2]string{key, value})
				}
			}
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("got\n%q, want\n%q", got, want)
			}
		}
	}
}

// Goal: a lock, a save and a restore change no line that they have not edited. Method: random files from those cases' lines.
func TestGuestConfig_KeepsBytes(t *testing.T) {
	pool := []string{"#caf\xe9\r\n"}
	for _, c := range parsedByProxmox(t) {
		for line := range strings.Lines(c.Text + "\n") {
			if strings.TrimSpace(line) != "" && line[0] != '[' {
				pool = append(pool, line)
			}
		}
	}
	seeds.Each(t, 50, 1000, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		var lines []string
		for range 12 {
			lines = append(lines, pool[random.IntN(len(pool))])
		}
		text := strings.Join(slices.Insert(lines, 1+random.IntN(len(lines)), "\n[before]\n"), "")
		c := GuestConfig{Kind: []string{"vm", "ct"}[seed%2], Text: []byte(text[:len(text)-random.IntN(2)])}
		locked := c.With("lock", "rollback")
		saved := locked.Edited(func(key, value string) string { return map[bool]string{true: value}[key != "lock"] })
		if got := string(Layout{Storage: "other"}.WithListedIDs(saved.WithSnapshotsOf(locked).Text)); got != text || locked.Value("lock") == "" {
			t.Errorf("%q became\n%q", text, got)
		}
	})
}
