package report

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"trinas/agent/config"
)

// isPublicKey reports whether a key of trinas.toml has a text that cannot be a secret. Of the other keys,
// only quantities are shown, so a new key is safe until it is added here.
func isPublicKey(key string) bool {
	return slices.Contains([]string{
		"data_dir", "state_dir", "log_level", "control.socket", "node.name",
		"peer.listen", "peer.advertise", "peer.network", "peer.fallback",
		"nfs.listen", "nfs.portmap", "nbd.socket", "metrics.listen", "web.listen", "mirror.listen", "pve.dir",
	}, key)
}

// quantity matches a switch, a number, a size, a rate or a duration.
var quantity = regexp.MustCompile(`^(true|false|auto|([0-9.]+ ?([KMGT](i?B)?|B|ms|[smhdw])?)+(/s)?)$`)

// settings has the values of a TOML text by their full keys, such as "log.limit".
type settings map[string]any

func parseSettings(content []byte) (settings, error) {
	content, err := config.DecodeText(content)
	var tables map[string]any
	if err == nil {
		err = toml.Unmarshal(content, &tables)
	}
	if err != nil { // the library's error may quote the file
		return nil, errors.New("it is not valid TOML; trinas check names the line")
	}
	s := settings{}
	s.add("", tables)
	return s, nil
}

func (s settings) add(prefix string, table map[string]any) {
	for name, value := range table {
		key := prefix + strings.ToLower(name) // the agent ignores case
		if inner, ok := value.(map[string]any); ok {
			s.add(key+".", inner)
		} else {
			s[key] = value
		}
	}
}

func settingsOf(c config.Config) (settings, error) {
	content, err := toml.Marshal(c)
	if err != nil {
		return nil, err
	}
	return parseSettings(content)
}

// text lists the settings without the values that may be secret. It only counts unknown keys, which
// may be pieces of a badly quoted command.
func (s settings) text() (string, error) {
	known, err := settingsOf(config.Default())
	if err != nil {
		return "", err
	}
	var b strings.Builder
	unknown := 0
	for _, key := range slices.Sorted(maps.Keys(s)) {
		switch value := fmt.Sprint(s[key]); {
		case known[key] == nil:
			unknown++
		case value == "" || isPublicKey(key) || quantity.MatchString(value):
			fmt.Fprintf(&b, "%s = %q\n", key, value)
		default:
			fmt.Fprintf(&b, "%s = %s\n", key, removed)
		}
	}
	fmt.Fprintf(&b, "# unknown keys: %d\n", unknown)
	return b.String(), nil
}

func configInEffect(c config.Config) (string, error) {
	s, err := settingsOf(c)
	if err != nil {
		return "", err
	}
	return s.text()
}

// The lines of storage.cfg that the report shows. The free text of trinas-options is not among them:
// mounts.txt has the options in effect.
var (
	storageHead   = regexp.MustCompile(`^([\w-]+):\s*[\w.-]+\s*$`)
	storageOption = regexp.MustCompile(`^\s+(content|content-dirs|nodes|disable|shared|path|format|bwlimit|preallocation|` +
		`snapshot-as-volume-chain|trinas-volume|trinas-cluster|trinas-disks)(\s|$)`)
)

// storageText reduces Proxmox's storage.cfg to the types and names of all storages, and the options of
// those of the type trinas.
func storageText(content string) string {
	var b strings.Builder
	ours := false
	for line := range strings.SplitSeq(content, "\n") {
		switch head := storageHead.FindStringSubmatch(line); {
		case head != nil:
			ours = head[1] == "trinas"
			fmt.Fprintln(&b, line)
		case ours && storageOption.MatchString(line):
			fmt.Fprintln(&b, line)
		case !strings.HasPrefix(line, "\t") && !strings.HasPrefix(line, " ") && !strings.HasPrefix(line, "#"):
			ours = false
		}
	}
	return b.String()
}
