package daemon

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/grant"
)

// dataVariable names the socket of trinas-data.service in the agent's environment. The unit sets it,
// because its sandbox is read-only.
const dataVariable = "TRINAS_DATA_SOCKET"

// dataHelper returns the client of trinas-data.service. ok is false outside the unit.
func dataHelper() (helper grant.Client, ok bool) {
	socket := os.Getenv(dataVariable)
	return grant.Client(socket), socket != ""
}

// listenAt opens the Unix socket that a key of the configuration names.
func listenAt(key, path string) (net.Listener, error) {
	helper, ok := dataHelper()
	if !ok || strings.HasPrefix(path, filepath.Dir(config.Socket)+"/") {
		return control.ListenAs(key, path)
	}
	l, err := helper.Listen(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	return l, nil
}

// holdersFile records which processes have disks open. It must be on a tmpfs that the agent can write.
func (d *daemon) holdersFile() string {
	if _, ok := dataHelper(); ok {
		return config.Socket + ".disks"
	}
	return d.config.Control.Socket + ".disks"
}

// prepareOwnDirs makes the state and runtime directories usable for this agent, and keeps them usable for
// trinas.service.
func (d *daemon) prepareOwnDirs() error {
	state := d.config.StateDir
	if helper, ok := dataHelper(); ok && state != "" && state != config.Default().StateDir {
		if err := helper.Directory(state, true); err != nil {
			d.log.Warn("this node cannot run without its data disk", "event", "state-dir-failed", "err", err)
		}
	}
	return errors.Join(grant.NoteRootUse(state), grant.NoteRootUse(filepath.Dir(d.config.Control.Socket)))
}
