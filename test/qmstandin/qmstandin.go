// Package qmstandin has the tests' stand-in for Proxmox's qm and pct. The script says which files control it.
package qmstandin

import (
	_ "embed"
	"errors"
	"os"
	"path/filepath"
)

//go:embed qm
var script []byte

// Install puts both commands into a stand-in for /etc/pve, and returns a PATH that has them first.
func Install(proxmox string) (path string, err error) {
	bin := filepath.Join(proxmox, "bin")
	return bin + ":" + os.Getenv("PATH"), errors.Join(os.MkdirAll(bin, 0o755),
		os.WriteFile(filepath.Join(bin, "qm"), script, 0o755), os.WriteFile(filepath.Join(bin, "pct"), script, 0o755))
}
