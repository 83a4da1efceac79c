package daemon

import (
	"trinas/agent/control"
	"trinas/agent/pve"
)

// Files returns the service for the files of volumes, or the same errors as Cluster.
func (d *daemon) Files() (control.Files, error) {
	s, err := d.currentServices()
	if err != nil {
		return nil, err
	}
	return s.files, nil
}

// Layouts describes Proxmox's storages.
func (d *daemon) Layouts() ([]pve.Layout, error) { return d.proxmox().Layouts() }
