package filecheck

import (
	"cmp"
	"fmt"
	"slices"

	"trinas/replica/internal/readback"
)

// Damage is a damaged file that is not repaired.
type Damage struct {
	readback.Damage
	Volume string // "" for a file that all volumes of the node share
}

// publishDamage makes the results of the checks visible. The caller holds mu.
func (fc *Checker) publishDamage() {
	var all []Damage
	for _, d := range fc.own.unrepaired() {
		all = append(all, Damage{Damage: d})
	}
	for g, c := range fc.damaged {
		for _, d := range c.unrepaired() {
			all = append(all, Damage{d, g.Name})
		}
	}
	slices.SortFunc(all, func(a, b Damage) int { return cmp.Compare(a.Path, b.Path) })
	fc.damage.Store(&all)
}

// Known returns the damaged files, sorted by path. It never blocks.
func (fc *Checker) Known() []Damage {
	if all := fc.damage.Load(); all != nil {
		return *all
	}
	return nil
}

// Summary describes the damage in one clause, or returns "". See status.NodeStatus.Damage.
func (fc *Checker) Summary() string {
	switch all := fc.Known(); len(all) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("the file %s is damaged", all[0].Path)
	default:
		return fmt.Sprintf("%d files are damaged, among them %s", len(all), all[0].Path)
	}
}
