package config

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2"
)

// This file finds the lines that would keep an older release from starting.

// olderRelease lists what a release refuses, in addition to all that the releases after it refuse.
type olderRelease struct {
	name        string
	unknownKeys []string // and sections
	// checkValue returns the advice for a value that the release refuses, or "". It may be nil.
	checkValue func(key string, t reflect.Type, value string) string
}

// olderReleases is ordered from the newest to the oldest.
var olderReleases = []olderRelease{
	{"0.7.0", nil, nil},
	{"0.6.0", nil, nil},
	{"0.5.0", []string{"node.startup_wait", "node.shutdown_wait", "peer.compress"}, nil},
	{"0.4.0", []string{"pve.test_vmid"}, checkSpelling},
	{"0.3.0", []string{"state_dir"}, nil},
	{"0.2.0", []string{"alert", "mirror", "checkpoint.incremental_above", "memory.tables", "peer.fallback", "peer.network",
		"raft.confirm_reads", "resync.fallback_rate"}, checkLongForm},
	{"0.1.0", []string{"nbd", "log.large_once"}, nil},
}

// CheckForRelease returns a message for each line of the configuration file that an older release
// refuses. The error is that of Load, or says that the release is unknown.
func CheckForRelease(path string, optional bool, release string) (refused []string, err error) {
	last := slices.IndexFunc(olderReleases, func(r olderRelease) bool { return r.name == release })
	if last < 0 {
		return nil, fmt.Errorf("the configuration keys of release %q are unknown", release)
	}
	c, err := Load(path, optional)
	if err != nil {
		return nil, err
	}
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	b, err := readFile(path, optional)
	if err != nil {
		return nil, err
	}
	var values map[string]any
	if b, err = DecodeText(b); err == nil {
		err = toml.Unmarshal(b, &values)
	}
	if err != nil {
		return nil, fmt.Errorf("%s has changed meanwhile: try again", path)
	}
	lines := splitLines(b)
	for _, bad := range refusedBy(olderReleases[:last+1], reflect.TypeFor[Config](), values, "") {
		place := path
		if line := lines.find(bad.key); line > 0 {
			place = fmt.Sprintf("%s:%d", path, line)
		}
		refused = append(refused, fmt.Sprintf("%s: release %s %s", place, release, bad.message))
	}
	if choice, err := LoadChoice(path); err == nil && choice.Redirects() && release < firstWithChoice {
		refused = append(refused, fmt.Sprintf("%s: release %s does not read %s: set data_dir = %q", path, release, choice.File, choice.DataDir))
	}
	return refused, nil
}

// firstWithChoice is the first release that reads a Choice.
const firstWithChoice = "0.3.0"

// refusedBy returns the keys of a valid table that one of the releases refuses.
func refusedBy(releases []olderRelease, table reflect.Type, values map[string]any, prefix string) (bad []badKey) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		key, t := prefix+name, typeOfKey(table, name)
		unknown := slices.ContainsFunc(releases, func(r olderRelease) bool { return slices.Contains(r.unknownKeys, strings.ToLower(key)) })
		switch inner, isTable := values[name].(map[string]any); {
		case t == nil:
		case unknown && isTable:
			bad = append(bad, badKey{key, fmt.Sprintf("does not know the section [%s]: remove it with its keys", key)})
		case unknown:
			bad = append(bad, badKey{key, fmt.Sprintf("does not know %s: remove the line", key)})
		case isTable:
			bad = append(bad, refusedBy(releases, t, inner, key+".")...)
		default:
			bad = append(bad, refusedValues(releases, key, t, values[name])...)
		}
	}
	return bad
}

func refusedValues(releases []olderRelease, key string, t reflect.Type, value any) (bad []badKey) {
	list, isList := value.([]any)
	if !isList {
		list = []any{value}
	}
	for _, each := range list {
		for _, r := range releases {
			s, isString := each.(string)
			if !isString || r.checkValue == nil {
				continue
			}
			if advice := r.checkValue(strings.ToLower(key), t, s); advice != "" {
				bad = append(bad, badKey{key, fmt.Sprintf("does not accept %s = %q: %s", key, s, advice)})
			}
		}
	}
	return bad
}

// checkSpelling refuses the spellings that Validate corrects.
func checkSpelling(key string, _ reflect.Type, value string) string {
	if key != "log_level" && key != "nfs.portmap" {
		return ""
	}
	if plain := strings.Replace(strings.ToLower(value), "warning", "warn", 1); plain != value {
		return fmt.Sprintf("write %q", plain)
	}
	return ""
}

var longSize = regexp.MustCompile(`^\s*\+?\d+\s*([KMGT]iB)?\s*$`)

// checkLongForm refuses "auto", and short forms such as "8G", "7d" and ":7371".
func checkLongForm(key string, t reflect.Type, value string) string {
	switch {
	case t == reflect.TypeFor[Size]() && !longSize.MatchString(value):
		return `write a whole number and KiB, MiB, GiB or TiB, or remove the line`
	case t == reflect.TypeFor[Duration]():
		if _, err := time.ParseDuration(strings.TrimSpace(value)); err != nil {
			return `write a number and ms, s, m or h, such as "168h"`
		}
	case strings.HasSuffix(key, ".listen") && value != "":
		for _, address := range SplitAddresses(value) {
			if _, err := netip.ParseAddrPort(address); err != nil {
				return `write an IP address and a port, such as "0.0.0.0:7371"`
			}
		}
	}
	return ""
}
