package hostcmd

import (
	"fmt"

	"trinas/agent/rescue"
)

// maxShownMissing is how many missing files of a salvaged volume the warnings name.
const maxShownMissing = 16

// warnSalvaged says what is damaged in a salvaged volume, and what is missing as a result.
func (f *rescueFlags) warnSalvaged(v *rescue.Volume) {
	s := v.Salvage
	_ = f.ErrOut.Printf("trinas: volume %s: %s\n", v.Name, s.Damage)
	if s.Complete {
		_ = f.ErrOut.Printf("trinas: volume %s was recovered from %s and the log\n", v.Name, s.Source)
		return
	}
	_ = f.ErrOut.Printf("trinas: volume %s was salvaged from %s: files may be missing, and names, sizes and "+
		"contents may be outdated or wrong; it can be copied, but not served\n", v.Name, s.Source)
	if s.Unnamed > 0 {
		_ = f.ErrOut.Printf("trinas: volume %s: %d files without a name are in %s/%s\n", v.Name, s.Unnamed, v.Name, s.LostFound)
	}
	for _, name := range s.Missing[:min(len(s.Missing), maxShownMissing)] {
		_ = f.ErrOut.Printf("trinas: volume %s: %s is missing: its data cannot be located\n", v.Name, name)
	}
	if more := len(s.Missing) - maxShownMissing; more > 0 {
		_ = f.ErrOut.Printf("trinas: volume %s: %d more files are missing (trinas rescue list DATADIR --json lists all)\n", v.Name, more)
	}
}

// incompleteError returns an error if a volume's table could be salvaged only in part.
func incompleteError(v *rescue.Volume) error {
	if !v.Incomplete() {
		return nil
	}
	return fmt.Errorf("volume %s has a damaged table, so none of its files is verified: use another node's "+
		"directory if there is one, or check each file before you use it", v.Name)
}
