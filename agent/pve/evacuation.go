package pve

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// Evacuation is the state of a maintenance mode that trinas has requested from HA. It is recorded in the
// cluster file system, because the node's own disk may have failed.
type Evacuation int

const (
	NotEvacuated    Evacuation = iota // trinas has not requested it
	EvacuationAsked                   // the request was sent to HA, or is about to be
	Evacuated                         // HA has accepted the request
)

const (
	evacuatedSuffix = ".evacuated"
	evacuatedText   = "taken\n" // the file's content for Evacuated; it is empty for EvacuationAsked, and always in the first release
)

// Evacuations returns the states that SetEvacuation has recorded, by the node's name in lower case.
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
		case errors.Is(err, fs.ErrNotExist): // it was removed meanwhile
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

// SetEvacuation records the state of a node's evacuation. NotEvacuated removes the record.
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
