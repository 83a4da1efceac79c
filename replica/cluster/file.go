package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"trinas/replica/disk"
)

// Dir is their directory in a data directory.
const Dir = "cluster"

// Files hold the cluster's state as of one entry of its log, both the same, so that one that is damaged or lost
// costs nothing. They are written in this order, each durable before the next is begun; who saves continues when both are. So
// they differ only after a save that was cut short and that nobody has relied on: the newer one counts then. The last one is
// the only one that versions before know. Each is a Saved in JSON, sealed (disk.Seal).
var Files = [...]string{Dir + "/state-2", Dir + "/state"}

// Saved is what each of them holds.
type Saved struct {
	Index  uint64 `json:"index"`
	Term   uint64 `json:"term"`
	Conf   []byte `json:"conf"`
	Copies int    `json:"copies,omitempty"` // how many files its writer keeps; 0: one, as versions before do
	State  State  `json:"state"`
}

// Write makes s durable in both files.
func Write(fsys disk.FS, s Saved) error {
	s.Copies = len(Files)
	content, err := s.encode()
	if err != nil {
		return err
	}
	for _, name := range Files {
		if err := disk.ReplaceFile(fsys, name, content); err != nil {
			return err
		}
	}
	return nil
}

func (s Saved) encode() ([]byte, error) {
	body, err := json.MarshalIndent(s, "", " ")
	return disk.Seal(body), err
}

// onDisk is what a data directory has of the cluster's state.
type onDisk struct {
	Saved         // Index 0: there is none, and neither file is there
	wrong []error // what is wrong with the file that does not count
	whole bool    // both files hold it
}

// read reads both files, and changes nothing. An error says why node cannot start, and what to do.
func read(fsys disk.FS, node string) (found onDisk, err error) {
	var good []Saved
	missing := 0
	for _, name := range Files {
		s, err := readFile(fsys, name)
		switch {
		case errors.Is(err, errNewer):
			return found, err
		case errors.Is(err, fs.ErrNotExist):
			missing++
			found.wrong = append(found.wrong, fmt.Errorf("%s is missing", fsys.Path(name)))
		case err != nil:
			found.wrong = append(found.wrong, err)
		default:
			good = append(good, s)
		}
	}
	switch {
	case missing == len(Files):
		found.wrong = nil
		return found, nil
	case len(good) == 0 && errors.Is(errors.Join(found.wrong...), fs.ErrPermission):
		return found, fmt.Errorf("read the cluster's state: %w", errors.Join(found.wrong...)) // it is not lost
	case len(good) == 0:
		return found, LostError(node, found.wrong...)
	}
	found.Saved = slices.MaxFunc(good, func(a, b Saved) int { return cmp.Compare(a.Index, b.Index) })
	found.whole = len(good) == len(Files) && good[0].Index == good[1].Index
	if missing > 0 && found.Copies == 0 {
		found.wrong = nil // a version before has written it
	}
	return found, nil
}

// errNewer: a file is as a newer version wrote it.
var errNewer = errors.New("install the trinas version that wrote it")

func readFile(fsys disk.FS, name string) (s Saved, err error) {
	path := fsys.Path(name)
	body, err := disk.ReadSealed(fsys, name)
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(body, &s); err != nil {
		return s, fmt.Errorf("%s cannot be decoded (%v): %w", path, err, errNewer)
	}
	if s.State.Format > newestFormat {
		return s, fmt.Errorf("%s has format %d, this version knows up to %d: %w", path, s.State.Format, newestFormat, errNewer)
	}
	return s, nil
}

// LostError is why a node does not start that has nothing left to tell it what it has voted for, and where.
func LostError(node string, wrong ...error) error {
	var why []string
	for _, err := range wrong {
		why = append(why, err.Error())
	}
	return fmt.Errorf("the cluster's state is lost on this node, which cannot take part without it: %s. Nothing was changed. "+
		"If the agent runs without its data disk, move the contents of the data directory elsewhere, and run trinas node rebuild. "+
		"Otherwise put a new node in its place: trinas node replace %s, on another node, prints the line for it "+
		"(for this machine: trinas wipe first); trinas rescue reads the volumes until then", strings.Join(why, "; "), node)
}
