package pve

import "strings"

// This file keeps the exported names of earlier releases.

// Deprecated: Use ViaProxy.
func (d Dir) Behind(socket string) Dir { return d.ViaProxy(socket) }

// Deprecated: Use Evacuations.
func (d Dir) Evacuated(node string) (bool, error) {
	all, err := d.Evacuations()
	return all[strings.ToLower(node)] != NotEvacuated, err
}

// Deprecated: Use SetEvacuation.
func (d Dir) SetEvacuated(node string, yes bool) error {
	if yes {
		return d.SetEvacuation(node, EvacuationAsked)
	}
	return d.SetEvacuation(node, NotEvacuated)
}

// Affinities returns Rules.Affinities.
//
// Deprecated: Use [Dir.Rules].
func (d Dir) Affinities(resources []Resource) ([]Affinity, error) {
	r, err := d.Rules(resources)
	return r.Affinities, err
}

// Apart returns Rules.Apart.
//
// Deprecated: Use [Dir.Rules].
func (d Dir) Apart() ([][]string, error) {
	r, err := d.Rules(nil)
	return r.Apart, err
}
