package pve

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// Evacuation is how far the maintenance mode is that trinas has HA put a node into. It is noted here and not on the node
// itself, whose disk may be what failed.
type Evacuation int

const (
	NotEvacuated    Evacuation = iota // by trinas
	EvacuationAsked                   // HA is told, or about to be
	Evacuated                         // HA has taken note
)

const (
	evacuatedSuffix = ".evacuated"
	evacuatedText   = "taken\n" // what the file of Evacuated holds; that of EvacuationAsked is empty, as each of the first release
)

// Evacuations returns those that SetEvacuation has noted, by the node's name in lower case.
func (d Dir) Evacuations() (map[string]Evacuation, error) {
	names, err := d.files().list(ours)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list evacuations: %w", err)
	}
	out := map[string]Evacuation{}
	for _, name := range names {
		node, ok := strings.CutSuffix(name, evacuatedSuffix)
		if !ok || !nodeName.MatchString(node) {
			continue
		}
		switch raw, err := d.files().read(path.Join(ours, name)); {
		case errors.Is(err, fs.ErrNotExist): // gone meanwhile
		case err != nil:
			return nil, err
		case string(raw) == evacuatedText:
			out[node] = Evacuated
		default:
			out[node] = EvacuationAsked
		}
	}
	return out, nil
}

// SetEvacuation notes how far the node's evacuation is, or with NotEvacuated forgets it.
func (d Dir) SetEvacuation(node string, to Evacuation) error {
	if !nodeName.MatchString(node) {
		return fmt.Errorf("evacuation of %q: not a valid node name", node)
	}
	name := path.Join(ours, strings.ToLower(node)+evacuatedSuffix)
	if to == NotEvacuated {
		if err := d.files().remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("forget the evacuation of %s: %w", node, err)
		}
		return nil
	}
	var text string
	if to == Evacuated {
		text = evacuatedText
	}
	if err := d.files().write(name, []byte(text)); err != nil {
		return fmt.Errorf("remember the evacuation of %s: %w", node, err)
	}
	return nil
}
